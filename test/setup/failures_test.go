package setup

import (
	"fmt"
	"testing"
)

// shortWait lets init and join give up after they have found what is wrong with DNS.
const shortWait = " --wait 3s"

// TestInitSaysWhatToDo makes one mistake after the other, and repeats the command after each correction.
func TestInitSaysWhatToDo(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2, 0)
	m, other := s.machines[0], s.machines[1]
	const host = "n1." + domain

	m.start(s.initCommand()+shortWait).fails(domain+" has no address in DNS", host+" has no address in DNS")
	m.run("parley admin policy tokens 7") // something that a later init must keep

	s.setRecords(domain, other.addr)
	s.setRecords(host, m.addr)
	m.start(s.initCommand() + shortWait).fails(fmt.Sprintf("%s points to %s, but this machine has %s", domain, other.addr, m.addr))

	s.setRecords(domain, m.addr)
	m.closePort(443)
	waiting := m.start(s.initCommand())
	waiting.prints("must reach port 443")
	waiting.prints("parley admin certificate --order")
	m.openPorts()
	m.run("parley admin certificate --order")
	link := printed(t, linkLine, waiting.succeeds(), 1)[0]
	cert := s.awaitCertificate(nil, s.machines[:1], "n1")
	s.wantClosed(s.machines[:1])

	ann := s.enter(s.startBrowser(), link, "Ann")
	converse("one machine is a start", ann)
	again := m.run(s.initCommand())
	printed(t, linkLine, again, 0)
	printed(t, recordLine, again, 0)
	printed(t, tokenLine, again, 2)
	m.run("parley admin policy | grep '^tokens 7'")
	converse("init has run again", ann)
	if !s.awaitCertificate(nil, s.machines[:1]).Equal(cert) {
		t.Error("init has ordered a certificate although it had one")
	}
}

// TestJoinSaysWhatToDo is like TestInitSaysWhatToDo. No mistake may cost the token.
func TestJoinSaysWhatToDo(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 0)
	first, m, third := s.machines[0], s.machines[1], s.machines[2]
	tokens := printed(t, tokenLine, s.follow(first.start(s.initCommand())), 2)
	join := s.joinCommand(tokens[0])
	const host = "n2." + domain

	first.closePort(7000)
	third.start(join).fails("firewall", first.addr+":7000")
	first.openPorts()
	third.closePort(7000)
	third.start(join).fails("cannot reach this machine at "+third.addr+":7000", "firewall")
	third.openPorts()

	m.start(join + shortWait).fails(host + " has no address in DNS")
	third.start(join).fails("another machine", "parley member add")

	s.setRecords(host, third.addr)
	m.start(join + shortWait).fails(fmt.Sprintf("%s points to %s, but this machine has %s", host, third.addr, m.addr))

	s.setRecords(host, m.addr)
	m.closePort(443)
	waiting := m.start(join)
	waiting.prints("must reach port 443")
	if _, err := s.served(first, "n1"); err != nil {
		t.Errorf("the new machine has cost the cluster its certificate: %v", err)
	}
	m.openPorts()
	m.run("parley admin certificate --order")
	s.follow(waiting)
	printed(t, recordLine, m.run(join), 0)

	s.follow(third.start(s.joinCommand(tokens[1])))
	s.awaitHealthy(s.machines)
	s.awaitCertificate(nil, s.machines, allNodes...)
	s.awaitNoWarning(first, "certificate")
}

// closePort makes the machine's firewall drop what other machines send to a TCP port.
func (m *machine) closePort(port int) {
	m.t.Helper()
	m.run(fmt.Sprintf(`nft 'add table inet firewall
		add chain inet firewall input { type filter hook input priority 0; }
		add rule inet firewall input iifname eth0 meta l4proto 6 th dport %d drop'`, port))
}

// openPorts undoes closePort.
func (m *machine) openPorts() {
	m.t.Helper()
	m.run("nft delete table inet firewall")
}
