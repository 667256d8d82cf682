name: Bug report
description: Parley does not do what its manual says, or what you expected.
body:
  - type: markdown
    attributes:
      value: Please do not report a vulnerability here. SECURITY.md says how to report it in private.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the steps that reproduce it, and the exact text of any error.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `parley version`.
    validations:
      required: true
  - type: input
    id: setup
    attributes:
      label: Installation and client
      placeholder: Three nodes from the Debian package; the web client in Firefox
  - type: textarea
    id: logs
    attributes:
      label: Status and logs
      description: >-
        If you run the cluster, add the output of `parley status`, and the nodes' logs from around that time.
        Logs contain user names and IP addresses, so remove those that should not be public.
      render: text
