#!/usr/bin/env bash
# github.com/prometheus/alertmanager v0.35.0: after status 429 with Retry-After, slack_configs tries again, and
# webhook_configs does not.
#
# The alert then waits for the next group_interval, 5 minutes by default. Both try again after 503. So a receiver
# that is only busy should answer 503.
#
# Output seen:
#   /slack/429 tried again: True
#   /slack/503 tried again: True
#   /webhook/429 tried again: False
#   /webhook/503 tried again: True
#
# The script fails if that has changed. It needs Python 3, and some minutes to build Alertmanager.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
module=github.com/prometheus/alertmanager@v0.35.0
go mod download $module
cp -R "$(go env GOMODCACHE)/$module/." . && chmod -R u+w .
mkdir -p ui/app/dist && touch ui/app/dist/{index.html,favicon.ico} # the module lacks its web pages
GOWORK=off go build -trimpath -ldflags -s -o am ./cmd/alertmanager
python3 - <<'PY' | tee seen
import collections, http.server, json, socket, subprocess, threading, time, urllib.request

posts = collections.Counter()

class Busy(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        posts[self.path] += 1
        self.send_response_only(int(self.path[-3:]))
        self.send_header("Retry-After", "1")
        self.end_headers()

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Busy)
threading.Thread(target=server.serve_forever, daemon=True).start()
url = f"http://127.0.0.1:{server.server_port}"
with open("alertmanager.yml", "w") as f:
    json.dump({"route": {"receiver": "r", "group_wait": "0s"}, "receivers": [{
        "name": "r",
        "slack_configs": [{"api_url": f"{url}/slack/{s}", "channel": "c"} for s in (429, 503)],
        "webhook_configs": [{"url": f"{url}/webhook/{s}"} for s in (429, 503)]}]}, f)
with socket.create_server(("127.0.0.1", 0)) as free:
    address = "127.0.0.1:%d" % free.getsockname()[1]
am = subprocess.Popen(["./am", "--web.listen-address", address, "--cluster.listen-address="], stderr=subprocess.DEVNULL)
try:
    for _ in range(120):
        if posts["/webhook/503"] >= 5:
            break
        time.sleep(0.5)
        try:
            if not posts:
                urllib.request.urlopen(urllib.request.Request(
                    f"http://{address}/api/v2/alerts", b'[{"labels":{"alertname":"A"}}]', {"Content-Type": "application/json"}))
        except OSError:
            pass # it is still starting
finally:
    am.kill()
for path in sorted(posts):
    print(path, "tried again:", posts[path] > 1)
PY
diff seen - <<'EOF'
/slack/429 tried again: True
/slack/503 tried again: True
/webhook/429 tried again: False
/webhook/503 tried again: True
EOF
