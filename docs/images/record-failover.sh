#!/usr/bin/env bash
# Records failover.svg for the README: two people chat on the Compose cluster while its leader is killed.
# It needs Docker, the ports 3000 to 3002, and Debian's packages docker-compose, tmux and termtosvg.
set -euo pipefail
cd "$(dirname "$0")/../.."

for tool in docker-compose tmux termtosvg; do
  command -v $tool >/dev/null || { echo "$tool is missing: apt-get install $tool" >&2; exit 1; }
done

work=$(mktemp -d)
export COMPOSE_PROJECT_NAME=parley-recording PATH=$work:$PATH TERM=xterm-256color LC_ALL=C.UTF-8
tmux() { command tmux -f /dev/null -S "$work/tmux" "$@"; }
trap 'tmux kill-server 2>/dev/null || true; docker-compose down --volumes; rm -rf "$work"' EXIT

# await waits up to 30 seconds until a pane shows a text.
await() {
  local pane=$1 text=$2 deadline=$((SECONDS + 30))
  until [[ $(tmux capture-pane -p -t "$pane") == *"$text"* ]]; do
    if [ $SECONDS -ge $deadline ]; then
      echo "'$text' has not appeared here: $(tmux capture-pane -p -t "$pane")" >&2
      exit 1
    fi
    sleep 0.1
  done
}

# enter types a line into a pane, word by word, and waits for the answer.
enter() {
  local pane=$1 line=$2 answer=$3 word space=
  tmux select-pane -t "$pane"
  for word in $line; do
    tmux send-keys -t "$pane" -l "$space$word"
    space=' '
    sleep 0.2
  done
  tmux send-keys -t "$pane" Enter
  await "$pane" "$answer"
  sleep 1 # for the viewer
}

go build -o "$work/parley" ./cmd/parley
deploy/base-image.sh
docker-compose up -d --build
printf 'create ann\ncreate bob\n' | parley chat --timeout 1m
docker-compose exec -T n1 parley admin transfer n1

ann=$(tmux new-session -d -s chat -x 110 -y 14 -PF '#{pane_id}' 'parley chat --user ann')
tmux set status off
shell=$(tmux split-window -v -l 3 -PF '#{pane_id}' "PS1='$ ' bash --norc")
bob=$(tmux split-window -h -t "$ann" -PF '#{pane_id}' 'parley chat --user bob')
await "$ann" 'ann@n1>'
await "$bob" 'bob@n1>'

# The recorder needs a terminal of its own, so it runs in a second session.
tmux new-session -d -s recorder -x 110 -y 14 \
  "env -u TMUX TERM=linux termtosvg record $work/cast -g 110x14 -c 'tmux -u -S $work/tmux attach -t chat'"
await recorder 'bob@n1>'
enter "$ann" 'send bob I am killing the leader' 'ok: sent'
enter "$shell" 'docker-compose kill n1' 'done'
await "$ann" 'n1 is down'
enter "$bob" 'send ann Still here' 'ok: sent'
await "$ann" 'bob: Still here'
tmux detach-client -s chat
while tmux has-session -t recorder 2>/dev/null; do sleep 0.1; done

# The recording ends with the last message, before tmux clears the screen.
last=$(grep -n -e 'Still here' -e 'ok: sent' "$work/cast" | tail -n 1 | cut -d: -f1)
head -n "$last" "$work/cast" >"$work/trimmed"
termtosvg render "$work/trimmed" docs/images/failover.svg --template gjm8 --min-frame-duration 100 --loop-delay 5000
