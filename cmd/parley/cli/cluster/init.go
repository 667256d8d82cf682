package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
)

const initHelp = `Init makes this machine the first node of a cluster. Run it as root:

  parley init --domain chat.example.org

It writes /etc/parley/parley.toml and starts the service. Then it prints the DNS records to
create, a 'parley join' command for each of two more machines, and the link that makes you the
administrator. At last, it waits for the certificate. Clients and the certificate authority
must reach port 443, and the other machines port 7000.

You can run it again at any time. It keeps the data, also that of 'parley restore' and 'parley
recover', and prints what is still missing. New join commands and a new link replace unused ones.`

// initCmd is 'parley init'.
type initCmd struct {
	machine
	domain, acme string
	agreeTOS     bool
}

// newInitCmd returns the command. node must be the settings of the command 'parley serve'.
func newInitCmd(a *cli.App, node *settings) *cobra.Command {
	c := &initCmd{machine: machine{App: a, node: node}}
	cmd := &cobra.Command{
		Use:   "init --domain DOMAIN",
		Short: "Make this machine the first node of a cluster",
		Long:  initHelp,
		Args:  cli.ExactArgs(),
		RunE:  func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	f := cmd.Flags()
	f.StringVar(&c.domain, "domain", "", "DNS `name` under which people open the chat, such as chat.example.org")
	f.StringVar(&c.acme, "acme", server.DefaultACME,
		"directory `URL` of the ACME authority for the certificate, or none to upload one yourself")
	f.BoolVar(&c.agreeTOS, "agree-tos", false, "agree to the authority's terms of service without being asked")
	c.addFlags(cmd)
	return cmd
}

func (c *initCmd) run(cmd *cobra.Command) error {
	ctx := cmd.Context()
	if err := c.checkFlags(); err != nil {
		return err
	}
	if err := c.inspect(cmd); err != nil {
		return err
	}
	if err := c.checkMachine(); err != nil {
		return err
	}
	agreedBefore := c.member != "" && c.node.Domain != "" && c.node.ACME == c.acme
	c.node.Domain, c.node.ACME = c.domain, c.acme
	if err := c.setAddress(cmp.Or(c.member, firstName), defaultRoute); err != nil {
		return err
	}
	if c.ordersCertificate() && !agreedBefore {
		if err := c.agreeToTerms(ctx); err != nil {
			return err
		}
	}
	if !c.running || c.member == "" {
		if err := c.freePorts(ctx); err != nil {
			return err
		}
		if err := makeDataDir(c.node.Node.Dir); err != nil {
			return err
		}
	}
	if err := c.start(ctx); err != nil {
		return err
	}
	status, err := c.awaitStatus(ctx, startTimeout, missingLeader)
	if err != nil {
		return err
	}
	c.node.Node.Join = true // it means nothing to a node with data, so that needs no restart
	if _, err := c.writeConfig(); err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "This machine runs the node %s.\n", c.node.Node.Name)
	return c.printNextSteps(ctx, status)
}

func (c *initCmd) checkFlags() error {
	if err := server.CheckACME(c.acme); err != nil {
		return cli.Usagef("--acme: %w", err)
	}
	if err := checkInitDomain(c.domain); err != nil {
		return cli.Usagef("--domain%w", err)
	}
	return nil
}

// checkInitDomain validates --domain, with advice for the usual mistakes. Its errors follow the flag's name.
func checkInitDomain(domain string) error {
	err := server.CheckDomain(domain)
	if err == nil {
		return nil
	}
	host := strings.ToLower(strings.TrimSpace(domain))
	if _, rest, ok := strings.Cut(host, "://"); ok {
		host = rest
	}
	host, _, _ = strings.Cut(host, "/")
	if withoutPort, _, err := net.SplitHostPort(host); err == nil {
		host = withoutPort
	}
	host = strings.TrimSuffix(host, ".")
	_, ipErr := netip.ParseAddr(strings.Trim(host, "[]"))
	switch {
	case domain == "":
		return errors.New(" is missing: the DNS name under which people will open the chat, such as chat.example.org")
	case ipErr == nil:
		return fmt.Errorf(": %s is an IP address, but the certificate and the nodes need a DNS name, such as chat.example.org", host)
	case server.CheckDomain(host) == nil:
		return fmt.Errorf(": %q must be only the name, in lower case: use %s", domain, host)
	}
	return fmt.Errorf(": %w", err)
}

// checkMachine refuses a machine that belongs to a cluster which the flags do not describe.
func (c *initCmd) checkMachine() error {
	s := c.node
	switch {
	case c.member == "" && s.Node.Join:
		return fmt.Errorf("this machine was a node of a cluster, and has no data: to bring it back, see \"Replace a node\" "+
			"or \"Restore\" in %s; to begin a new cluster, delete %s", manual, cli.DefaultConfig)
	case c.member == "" && len(s.members) > 1:
		return fmt.Errorf("%s names several members, but init begins with one: delete that line, or start them with 'parley serve'",
			cli.DefaultConfig)
	case c.member == "":
		return nil
	case s.Domain != "" && s.Domain != c.domain:
		return fmt.Errorf("this machine has the data of %s, not of %s: to keep the data, change the domain in %s on all nodes, "+
			"and restart them; to begin anew, run %s and delete that file",
			s.Domain, c.domain, cli.DefaultConfig, c.emptyDataAdvice())
	case c.size > 1 && c.member != firstName:
		return fmt.Errorf("this machine is already the node %s of a cluster, and init is for the first machine: "+
			"'parley status' shows the cluster, and 'parley member add NAME' adds a machine", c.member)
	case c.size > 1 && s.ACME != c.acme:
		return fmt.Errorf("all nodes must have the same authority: set acme = %q in %s on each of them, and restart them",
			c.acme, cli.DefaultConfig)
	}
	return nil
}

// printNextSteps prints what the cluster still lacks, and then waits for the certificate. Nothing that it
// prints depends on that wait.
func (c *initCmd) printNextSteps(ctx context.Context, status adminapi.ClusterStatus) error {
	dns := newDNSCheck(ctx, c.peerAddr())
	if len(c.dnsProblems(ctx, dns)) > 0 {
		fmt.Fprintln(c.Stdout, "\nCreate these DNS records, and open port 443 of this machine:")
		c.printRecords(dns, c.domain, c.hostName())
		if len(status.Members) == 1 && dns.pointsElsewhere(ctx, c.hostName()) {
			fmt.Fprintf(c.Stdout, "\nBut %s already points to another machine. If your cluster runs there, change no record:\n"+
				"init has begun a second cluster here. To join the first one, run\n%s, and then 'parley join TOKEN'.\n",
				c.hostName(), c.emptyDataAdvice())
		}
	}
	if err := c.printJoinCommands(ctx, status); err != nil {
		return err
	}
	if err := c.printAdministratorLink(ctx); err != nil {
		return err
	}
	ready, err := c.finish(ctx, dns)
	if ready {
		fmt.Fprintf(c.Stdout, "\nThe chat is ready at %s.\n", c.url())
	}
	return err
}

// url returns the address of the web client.
func (c *initCmd) url() string {
	_, port, _ := net.SplitHostPort(c.node.ClientListen)
	return "https://" + strings.TrimSuffix(net.JoinHostPort(c.domain, port), ":443")
}

// printJoinCommands prints a command for each machine that the cluster lacks to have three.
func (c *initCmd) printJoinCommands(ctx context.Context, status adminapi.ClusterStatus) error {
	lacking := 3 - len(status.Members)
	if lacking <= 0 {
		return nil
	}
	var commands string
	var token adminapi.JoinToken
	for _, name := range server.FreeNames(status.Members)[:lacking] {
		var err error
		token, err = adminapi.AddMember.Call(ctx, c.admin, adminapi.NodeName{Node: name})
		if err != nil {
			return fmt.Errorf("cannot make a token for %s: %w; run this command again", name, err)
		}
		commands += "    parley join " + token.Token + "\n"
	}
	where := "one of these commands on each of two more machines"
	if lacking == 1 {
		where = "this command on one more machine"
	}
	fmt.Fprintf(c.Stdout, "\nThree machines survive the loss of one. Run %s:\n\n%s\n", where, commands)
	fmt.Fprintf(c.Stdout, "A command works once, until %s, and replaces any earlier one.\n", formatTime(token.Expires))
	fmt.Fprintf(c.Stdout, "The machines must reach this one at %s. If they cannot, run init with --address.\n", c.peerAddr())
	return nil
}

// printAdministratorLink prints the invitation for the first administrator, unless there is one.
func (c *initCmd) printAdministratorLink(ctx context.Context) error {
	have, err := adminapi.ListAdministrators.Call(ctx, c.admin, adminapi.None{})
	if err == nil && len(have.Administrators) > 0 {
		return nil
	}
	var invite adminapi.Invite
	if err == nil {
		invite, err = adminapi.AddInvite.Call(ctx, c.admin, adminapi.InviteRequest{Admin: true})
	}
	if err != nil {
		return fmt.Errorf("cannot make the administrator's link: %w; run this command again", err)
	}
	fmt.Fprintf(c.Stdout, "\nWhen the chat is ready, open this link. It makes you the administrator, so keep it secret:\n\n    %s\n\n", invite.Link)
	fmt.Fprintf(c.Stdout, "It works once, until %s, and replaces any earlier one.\n", formatTime(invite.Expires))
	return nil
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
