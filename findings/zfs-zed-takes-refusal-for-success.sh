#!/usr/bin/env bash
# Debian's zfs-zed 2.1.11-1+deb12u1: zed_notify_slack_webhook reports success for a notification that was refused.
#
# It ignores the HTTP status, and notices a failure only if the answer has "error" and, later on the same line,
# "message". So it misses Slack's own refusals, which are plain words, and JSON with the two names in the other order.
#
# Output seen:
#   403 invalid_token: returns 0
#   403 {"message":"no","error":"no"}: returns 0
#   403 {"error":"no","message":"no"}: returns 1
#
# The script fails if that has changed. It needs Debian 12, curl and Python 3.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

# The package is in the component contrib, which gets a package list of its own here.
mkdir -p lists/partial
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Codename: bookworm' | sort -u | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm contrib" > sources.list
apt=(apt-get -qq -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$dir/lists"
  -o Dir::Cache="$dir" -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update
"${apt[@]}" download zfs-zed=2.1.11-1+deb12u1
dpkg -x zfs-zed_*.deb .

python3 - <<'PY' | tee seen
import http.server, os, subprocess, threading

class Refuser(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(403)
        self.end_headers()
        self.wfile.write(answer.encode())

server = http.server.HTTPServer(("127.0.0.1", 0), Refuser)
threading.Thread(target=server.serve_forever, daemon=True).start()
env = dict(os.environ, ZED_SLACK_WEBHOOK_URL=f"http://127.0.0.1:{server.server_port}/")
for answer in 'invalid_token', '{"message":"no","error":"no"}', '{"error":"no","message":"no"}':
    script = ". etc/zfs/zed.d/zed-functions.sh; zed_notify_slack_webhook 'a disk has failed'"
    print(f"403 {answer}: returns", subprocess.run(["sh", "-c", script], env=env, capture_output=True).returncode)
PY
diff seen - <<'EOF'
403 invalid_token: returns 0
403 {"message":"no","error":"no"}: returns 0
403 {"error":"no","message":"no"}: returns 1
EOF
