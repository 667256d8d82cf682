# The commands of docs/operations.md, which the test has written to the directory "manual".
. ./lib.sh

# Three machines.
run 0 ssh host1 manual/init
says "^ +chat\.example\.org\. +A +$host1$"
says "^ +n1\.chat\.example\.org\. +A +$host1$"
says '^ +https://chat\.example\.org/#invite=\S+$'
lacks 'is ready at' # there is no certificate
n2=$(token n2) n3=$(token n3) invite=$(grep -oE 'invite=\S+' out | cut -d= -f2)
[ -e host1/lib/enabled ] || fail 'the service is not enabled'
run 0 ssh host1 parley status
says 'warning: the cluster has one node'
run 0 ssh host2 manual/join "$n2"
says "^ +n2\.chat\.example\.org\. +A +$host2$"
says "^ +chat\.example\.org\. +A +$host2$"
run 0 ssh host3 manual/join "$n3"
says '^n3 votes'
eventually has_voters host1 3

# Only the link lets somebody in.
run 0 ssh host1 parley admin policy
says '^auth required'
says '^registration invite'
eventually ssh host1 parley admin certificate --pem
cp out nodes.pem
printf '%s n%s.chat.example.org chat.example.org\n' "$host1" 1 "$host2" 2 "$host3" 3 > host1/etc/hosts
create() { ssh host1 env PARLEY_PASSWORD='correct horse' "$@" parley create ann --ca nodes.pem; }
run 1 create
run 0 create PARLEY_INVITE="$invite"
run 0 ssh host1 manual/init
lacks 'parley join|invite=|DNS records|Starting'

run 0 manual/restart
[ "$(grep -c '^ready$' out)" = 3 ] || fail 'not all nodes were restarted'

# The data of n3 is lost. Its service must not begin a cluster of its own.
run 0 ssh host3 manual/move-data
run 1 ssh host3 parley serve
says 'parley member add'
eventually has_voters host1 2
run 0 ssh host1 manual/replace
run 0 ssh host3 manual/join "$(token n3)"
eventually has_voters host1 3

run 0 ssh host1 manual/backup
run 0 ssh host2 manual/backup

# Only n2 is left, and the cluster grows again from it.
ssh host1 systemctl stop parley
ssh host3 systemctl stop parley
run 0 ssh host2 manual/recover
lacks 'invite=' # ann is still the administrator
n1=$(token n1)
run 1 ssh host1 manual/join "$n1"
says 'data of another cluster'
run 0 ssh host1 manual/move-data
run 0 ssh host1 manual/join "$n1"

# All are lost, and a new machine gets the backup.
ssh host1 systemctl stop parley
ssh host2 systemctl stop parley
run 0 ssh host4 bash -c "$(grep restore manual/restore)"
[ -z "$(find host4/lib/parley ! -uid 999)" ] || fail 'the restored data does not belong to the user parley'
rm -r host4/lib/parley
run 0 ssh host4 manual/restore
says "^ +n1\.chat\.example\.org\. +A +$host4$"
lacks 'invite='
n2=$(token n2)
run 0 ssh host2 manual/move-data
run 0 ssh host2 manual/join "$n2"
run 0 ssh host2 parley admin users
says '^ann '
run 0 ssh host2 parley admin policy
says '^auth required'
