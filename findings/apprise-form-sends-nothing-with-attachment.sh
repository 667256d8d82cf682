#!/usr/bin/env bash
# Debian's apprise 1.2.0-1: form:// sends nothing, not even the text, if the notification has an attachment.
#
# The plugin supports attachments, but closes each file before it builds the request, and so reports a failure.
# json:// sends the same notification.
#
# Output seen:
#   json, attachment False: success True, 1 request(s)
#   json, attachment True: success True, 1 request(s)
#   form, attachment False: success True, 1 request(s)
#   form, attachment True: success False, 0 request(s)
#
# The script fails if that has changed. It needs Debian 12 and its Python 3.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download apprise=1.2.0-1 \
  python3-{requests,requests-oauthlib,oauthlib,urllib3,six,idna,certifi,chardet,charset-normalizer,yaml,markdown}
for package in *.deb; do dpkg -x "$package" .; done
echo 'exit status 2' > job.log
PYTHONPATH=usr/lib/python3/dist-packages /usr/bin/python3 -S - <<'PY' | tee seen
import apprise, http.server, threading

class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        requests.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(200)
        self.end_headers()

server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=server.serve_forever, daemon=True).start()
for scheme in "json", "form":
    for attach in None, "job.log":
        requests = []
        sender = apprise.Apprise(f"{scheme}://127.0.0.1:{server.server_port}/")
        success = sender.notify(body="db1 has failed", attach=attach)
        print(f"{scheme}, attachment {bool(attach)}: success {success}, {len(requests)} request(s)")
PY
diff seen - <<'EOF'
json, attachment False: success True, 1 request(s)
json, attachment True: success True, 1 request(s)
form, attachment False: success True, 1 request(s)
form, attachment True: success False, 0 request(s)
EOF
