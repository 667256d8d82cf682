# This workflow has not run yet, because the repository is not on GitHub. All checks are in .ci/run,
# which you can also run on your own machine.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # .ci/run installs Debian's packages as root. The privileges are for the tests that use network
    # namespaces and FUSE. This image has no Docker client, so .ci/run skips the tests of the containers.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build the commit in test/testdata/earlier-commit
          persist-credentials: false
      - name: Let root use the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
