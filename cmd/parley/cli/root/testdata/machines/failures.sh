# What can go wrong in init and join.
. ./lib.sh
init() { ssh "$1" parley init --domain chat.example.org "${@:2}"; }

run 1 ssh host1 unshare --user parley init --domain chat.example.org
says 'run the command with sudo'
run 2 init host1 --config /dev/null
says 'the service reads /etc/parley/parley.toml'
run 1 init host1 --acme "https://$host2/directory"
says 'cannot reach the certificate authority.*--acme none'
[ ! -e host1/etc/parley ] && [ ! -e host1/lib/parley ] || fail 'a refusal has changed the machine'

# Another program has port 443.
ssh host1 parley serve --name x --data x --members x=127.0.0.1:1 --client-listen :443 --peer-listen :1 --ops-listen :2 2> /dev/null &
eventually ssh host1 parley health --ops-listen :2
run 1 init host1
says 'port 443 is in use'
kill $!
wait $! || true

# Without systemd, the operator starts the node. His own settings stay.
mkdir host1/etc/parley
printf '# mine\nmax-users = 77\n[serve]\nlog-level = "debug"\n' > host1/etc/parley/parley.toml
echo '192.168.99.99 chat.example.org' > host1/etc/hosts
NO_SYSTEMD=1 run 1 init host1
says '^ +setpriv .* parley serve$'
lacks 'parley join|invite='
[ "$(stat -c %u:%a host1/lib/parley)" = 999:700 ] || fail 'the data directory has the wrong owner or mode'
ssh host1 systemctl restart parley
eventually ssh host1 parley status
NO_SYSTEMD=1 run 0 init host1
says 'Create these DNS records'
replaced=$(token n2)
run 0 init host1
lacks 'Starting'
n2=$(token n2)
run 0 cat host1/etc/parley/parley.toml
says '^# mine$'
says '^max-users = 77$'
says '^log-level = "debug"$'
run 1 ssh host1 parley init --domain other.example.org
says 'has the data of chat.example.org, not of other.example.org'
run 1 ssh host1 parley join "$n2"
says 'has the data of a node n1'

run 2 ssh host2 parley join "${n2%???}"
says 'a part of it is missing'
run 1 ssh host2 parley join "$replaced"
says 'was replaced by a newer one.*parley member add n2'
[ ! -e host2/etc/parley ] || fail 'a failed join has written the config file'
NO_SYSTEMD=1 run 1 ssh host2 parley join "$n2"
says 'parley serve$'
run 0 ssh host2 parley join "$n2"
run 0 ssh host2 parley join "$n2"
lacks 'Starting'
! grep -qF "$n2" host2/etc/parley/parley.toml || fail 'the config file has the token'
run 1 ssh host3 parley join "$n2"
says "parley member add n2"
run 1 init host2
says 'already the node n2'
run 0 init host1
lacks 'parley join n2'
says 'parley join n3'

# A machine that has lost its data does not begin a second cluster.
ssh host1 manual/move-data
run 1 init host1
says 'was a node of a cluster, and has no data'
