#!/usr/bin/env bash
# irssi 1.4.3 (Debian 12, 1.4.3-2) discards the window of a channel, with all its lines, when the server sends the
# client's own JOIN for that channel a second time.
#
# A server that puts clients back into their channels, and also answers their JOIN commands, sends exactly that after a
# reconnection. WeeChat 3.8 keeps the lines. In irssi they are gone without a message.
#
# The script needs Debian 12 with the libraries of irssi, and python3.
#
# Output seen:
#   1 JOIN: the message is in the window
#   2 JOIN: the message is gone
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq irssi=1.4.3-2 2> /dev/null
dpkg-deb -x irssi_*.deb package

cat > main.py <<'END'
import os, pty, socket, subprocess, threading

def drain(terminal):
    try:
        while os.read(terminal, 4096):
            pass
    except OSError:
        pass

for joins in 1, 2:
    server = socket.create_server(("127.0.0.1", 0))
    terminal, tty = pty.openpty()
    command = ["package/usr/bin/irssi", f"--home=home{joins}", "-n", "ann", "-c", "127.0.0.1", "-p", str(server.getsockname()[1])]
    irssi = subprocess.Popen(command, stdin=tty, stdout=tty, stderr=tty, env=dict(os.environ, TERM="xterm"))
    threading.Thread(target=drain, args=[terminal], daemon=True).start()
    client, _ = server.accept()
    join = [":ann!ann@host JOIN #a", ":server 353 ann = #a :ann bob", ":server 366 ann #a :End"]
    lines = [":server 001 ann :Welcome", *join, ":bob!bob@host PRIVMSG #a :disk full", *join * (joins - 1), "PING :done"]
    client.sendall("".join(line + "\r\n" for line in lines).encode())
    next(line for line in client.makefile() if line.startswith("PONG"))
    os.write(terminal, f"/eval window goto #a; lastlog -file window{joins}; quit\r".encode())
    irssi.wait()
    window = open(f"window{joins}").read()
    assert "has joined #a" in window, window
    print(joins, "JOIN: the message is", "in the window" if "disk full" in window else "gone")
END
timeout 120 python3 main.py | tee output
diff - output <<'END'
1 JOIN: the message is in the window
2 JOIN: the message is gone
END
