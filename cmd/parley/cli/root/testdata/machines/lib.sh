# Helpers of the scripts. The test ends a script that takes too long.
set -eu

# run STATUS COMMAND...: runs a command, and checks its exit status. Its output is then in the file "out".
run() {
  local status=0
  echo "\$ ${*:2}"
  "${@:2}" > out 2>&1 < /dev/null || status=$?
  cat out
  [ $status = "$1" ] || fail "exit status $status, want $1"
}

# says and lacks check the output of the last command for a regular expression.
says() { grep -qE -- "$1" out || fail "the output lacks $1"; }
lacks() { ! grep -qE -- "$1" out || fail "the output has $1"; }

# token NAME: prints the join token for a node from the output of the last command.
token() { grep -oE "parley join $1\.\S+" out | cut -d' ' -f3; }

# eventually COMMAND...: waits until a command succeeds.
eventually() {
  echo "waiting for: $*"
  until "$@" > out 2>&1; do sleep 0.2; done
}

# has_voters HOST N: that host has a leader, and reaches N voters.
has_voters() {
  local status
  status=$(ssh "$1" parley status) && [ "$(grep -cE ' (leader|follower) .* yes$' <<< "$status")" = "$2" ]
}

fail() {
  echo "FAILED: $1"
  exit 1
}
