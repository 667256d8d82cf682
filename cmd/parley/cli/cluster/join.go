package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
)

const joinHelp = `Join makes this machine a node of a cluster. Run it as root, with a token from 'parley init' or
'parley member add'. All nodes must reach each other on port 7000.

It writes /etc/parley/parley.toml, starts the service, and prints the DNS records of this machine.
It waits until the node has copied the data and votes, and until the certificate has its name.

You can run it again with the same token. It never changes the data of another cluster.`

// joinCmd is 'parley join'.
type joinCmd struct {
	machine
	token server.JoinToken
}

// newJoinCmd returns the command. node must be the settings of the command 'parley serve'.
func newJoinCmd(a *cli.App, node *settings) *cobra.Command {
	c := &joinCmd{machine: machine{App: a, node: node}}
	cmd := &cobra.Command{
		Use:   "join TOKEN",
		Short: "Make this machine a node of a cluster",
		Long:  joinHelp,
		Args:  cli.ExactArgs("the token"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if c.token, err = server.ParseJoinToken(args[0]); err != nil {
				return cli.Usagef("%w", err)
			}
			return c.run(cmd)
		},
	}
	c.addFlags(cmd)
	return cmd
}

func (c *joinCmd) run(cmd *cobra.Command) error {
	ctx, name := cmd.Context(), c.token.Name
	if err := c.inspect(cmd); err != nil {
		return err
	}
	if err := c.checkMachine(ctx); err != nil {
		return err
	}
	if err := c.setAddress(name, c.token.Addrs); err != nil {
		return err
	}
	if !c.running || c.member == "" {
		if err := c.join(ctx); err != nil {
			return err
		}
	}
	c.node.Node.Join = true
	if err := c.start(ctx); err != nil {
		return err
	}
	dns := newDNSCheck(ctx, c.peerAddr())
	if c.node.Domain != "" && dns.problem(ctx, c.hostName(), nil) != "" {
		fmt.Fprintln(c.Stdout, "\nCreate this DNS record now, and open port 443 of this machine:")
		c.printRecords(dns, c.hostName())
	}
	fmt.Fprintf(c.Stderr, "\nWaiting until %s has copied the data and votes.\n", name)
	status, err := c.awaitStatus(ctx, max(c.wait, defaultWait), c.missingVote)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Stdout, "%s votes. The cluster has %d nodes.\n", name, len(status.Members))
	if len(status.Members) < 3 {
		fmt.Fprintln(c.Stdout, "Nobody can write if either of them fails, so join a third machine.")
	}
	if c.node.Domain == "" {
		return nil
	}
	return c.finishNames(ctx, dns)
}

// checkMachine refuses a machine with the data of another node. If the node does not run, [server.Join]
// asks the cluster.
func (c *joinCmd) checkMachine(ctx context.Context) error {
	advice := "if this data is no longer needed, run " + c.emptyDataAdvice() + " and repeat this command"
	switch {
	case c.member == "":
		return nil
	case c.member != c.token.Name:
		return fmt.Errorf("this machine has the data of a node %s, and the token is for %s: use it on another machine; %s",
			c.member, c.token.Name, advice)
	case !c.running:
		return nil
	}
	_, err := c.awaitStatus(ctx, issuerTimeout, c.missingIssuer)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("this machine already runs a node %s, which does not reach the cluster of the token: "+
			"it was removed, has the data of another cluster, or is cut off, see 'parley status'; %s", c.member, advice)
	}
	return err
}

// issuerTimeout is how long a running node may take to reach the nodes in a token.
const issuerTimeout = 30 * time.Second

// missingIssuer is an argument for awaitStatus. It returns nil if the node is in the cluster that has issued
// the token. A removed node, or one from before a restore, may know the same addresses, but gets no answer there.
func (c *joinCmd) missingIssuer(status adminapi.ClusterStatus) []string {
	if slices.ContainsFunc(status.Members, func(n parley.Node) bool {
		return n.Reachable && n.ID != c.member && slices.Contains(c.token.Addrs, n.Peer)
	}) {
		return nil
	}
	return []string{"checking whether the node on this machine belongs to the cluster of the token"}
}

// join spends the token, and learns the cluster's settings. What can be checked comes first, so that a
// failure leaves the token for another machine.
func (c *joinCmd) join(ctx context.Context) error {
	if c.member == "" {
		if err := c.freePorts(ctx); err != nil {
			return err
		}
	}
	if err := makeDataDir(c.node.Node.Dir); err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "Joining the cluster as %s, with the address %s. --address chooses another.\n", c.token.Name, c.peerAddr())
	retries := retryPrinter{&obstacles{out: c.Stderr}}
	joined, err := server.Join(ctx, slog.New(retries), c.node.Settings, c.token)
	if ctx.Err() != nil {
		return interruptedError("run the same command again")
	}
	if err != nil {
		return retries.finalError(err)
	}
	c.node.Domain, c.node.ACME = joined.Domain, joined.ACME
	return nil
}

// missingVote is an argument for awaitStatus. It names the nodes that do not answer, because they keep a
// learner from getting its vote.
func (c *joinCmd) missingVote(status adminapi.ClusterStatus) []string {
	if lines := missingLeader(status); lines != nil {
		return lines
	}
	lines := []string{c.token.Name + " is still a learner ('parley status' shows how far it is)"}
	for _, n := range status.Members {
		switch {
		case n.ID == c.token.Name && (n.Role == parley.RoleFollower || n.Role == parley.RoleLeader):
			return nil
		case !n.Reachable:
			lines = append(lines, fmt.Sprintf("%s does not answer at %s: start it or open its port, "+
				"or run 'parley member remove %[1]s' if it is lost", n.ID, n.Peer))
		}
	}
	return lines
}

// finishNames waits for the certificate, and then prints the record for the domain if it is missing. That
// comes last: clients and the authority must not be sent to a node that is not ready for them.
func (c *joinCmd) finishNames(ctx context.Context, dns dnsCheck) error {
	ready, err := c.finish(ctx, dns)
	if ready {
		fmt.Fprintf(c.Stdout, "The certificate names %s.\n", c.hostName())
	}
	ctx = context.WithoutCancel(ctx) // the record is needed after Ctrl-C, too
	own := dns.lookup(ctx, c.hostName())
	if !slices.ContainsFunc(dns.lookup(ctx, c.node.Domain), func(ip netip.Addr) bool { return slices.Contains(own, ip) }) {
		when := "Now"
		if !ready {
			when = "When the certificate names " + c.hostName() + ","
		}
		fmt.Fprintf(c.Stdout, "\n%s add this DNS record. Keep those of the other nodes:\n", when)
		c.printRecords(dns, c.node.Domain)
	}
	return err
}

// retryPrinter is a log handler that shows why [server.Join] is still trying.
type retryPrinter struct{ *obstacles }

func (retryPrinter) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (p retryPrinter) WithAttrs([]slog.Attr) slog.Handler             { return p }
func (p retryPrinter) WithGroup(string) slog.Handler                  { return p }

func (p retryPrinter) Handle(_ context.Context, record slog.Record) error {
	record.Attrs(func(attr slog.Attr) bool {
		if attr.Key == "error" {
			p.show(attr.Value.String())
		}
		return true
	})
	return nil
}

// finalError returns the error to report when [server.Join] has failed with err. If Join has run out of
// time, err is that of its last attempt, which has been printed.
func (p retryPrinter) finalError(err error) error {
	if p.isShown(err.Error()) {
		return errors.New("cannot join the cluster, for the reason above")
	}
	return err
}
