package admin

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server/acme"
)

func (r *adminCmd) certificateCmd() *cobra.Command {
	var pem, order bool
	cmd := &cobra.Command{
		Use:   "certificate [CHAIN KEY]",
		Short: "Show the certificate for clients, or give one to all nodes",
		Long: `Certificate shows the certificate that this node serves to clients, and why the last order
has failed, if it has.

With two PEM files, it gives a certificate to all nodes. CHAIN begins with the server's
certificate, which must be valid now, for the domain and for the address of every node.
The exit status is 0 only if all nodes serve it. A node that is down gets it when it is back.`,
		Example: "  parley admin certificate fullchain.pem privkey.pem\n  parley admin certificate --pem > nodes.pem",
		Args:    cli.MaxArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 1:
				return cli.Usagef("KEY is missing: the file with the private key, which may be the same as CHAIN")
			case pem && order, len(args) == 2 && (pem || order):
				return cli.Usagef("--pem, --order and CHAIN KEY exclude each other")
			case len(args) == 2:
				return r.uploadCertificate(cmd, args[0], args[1])
			case pem:
				return r.printChains(cmd)
			case order:
				return runAction(cmd, r, adminapi.OrderCertificate, adminapi.None{}, func(adminapi.None) error {
					_, err := fmt.Fprintln(r.Stdout,
						"the leader orders a certificate now, if one is due; 'parley admin certificate' shows the outcome")
					return err
				})
			}
			return runAction(cmd, r, adminapi.GetCertificate, adminapi.None{}, r.showCertificate)
		},
	}
	cmd.Flags().BoolVar(&pem, "pem", false, "print the certificates of all nodes, without keys, as a file for --ca")
	cmd.Flags().BoolVar(&order, "order", false, "repeat a failed order now, also for the names that were refused")
	return cmd
}

func (r *adminCmd) showCertificate(s adminapi.CertificateStatus) error {
	var b strings.Builder
	row := func(label, value string) { fmt.Fprintf(&b, "%-14s%s\n", label, cli.Escape(value)) }
	row("names", strings.Join(s.Names, " "))
	if s.SelfSigned {
		s.Issuer += " (self-signed)"
	}
	row("issuer", s.Issuer)
	row("expires", s.Expires.UTC().Format(time.DateTime)+" UTC")
	if s.Ordering {
		row("order", "in progress")
	}
	if s.Error != "" {
		row("last error", s.Error)
	}
	if !s.NextAttempt.IsZero() {
		row("next attempt", s.NextAttempt.UTC().Format(time.DateTime)+" UTC")
	}
	for _, name := range slices.Sorted(maps.Keys(s.Refused)) {
		row("left out", name+": "+s.Refused[name])
	}
	_, err := io.WriteString(r.Stdout, b.String())
	return err
}

func (r *adminCmd) printChains(cmd *cobra.Command) error {
	return runAction(cmd, r, adminapi.GetChains, adminapi.None{}, func(chains adminapi.Chains) error {
		if _, err := io.WriteString(r.Stdout, chains.PEM); err != nil || len(chains.Missing) == 0 {
			return err
		}
		return fmt.Errorf("the output lacks the certificate of %s", listProblems(chains.Missing))
	})
}

func (r *adminCmd) uploadCertificate(cmd *cobra.Command, chainFile, keyFile string) error {
	chain, err := readPEMFile(chainFile)
	if err != nil {
		return err
	}
	key, err := readPEMFile(keyFile)
	if err != nil {
		return err
	}
	result, err := adminapi.UploadCertificate.Call(cmd.Context(), r.client(), adminapi.UploadRequest{Chain: chain, PrivateKey: key})
	if err != nil {
		return r.ReportJSON(r.json, err)
	}
	switch {
	case r.json:
		err = cli.PrintJSON(r.Stdout, result)
	case len(result.Serving) > 0:
		_, err = fmt.Fprintf(r.Stdout, "served by %s\n", cli.Escape(strings.Join(result.Serving, ", ")))
	}
	if err != nil || len(result.NotServing) == 0 {
		return err
	}
	return fmt.Errorf("the cluster has stored the certificate, but it is not served by %s", listProblems(result.NotServing))
}

// listProblems returns the nodes of a map, each with its problem.
func listProblems(problems map[string]string) string {
	var each []string
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		each = append(each, name+": "+problems[name])
	}
	return strings.Join(each, "; ")
}

// readPEMFile reads a chain or a key. It refuses what is too large, or not PEM.
func readPEMFile(path string) (string, error) {
	const limit = acme.MaxPairBytes / 2
	f, err := os.Open(path)
	if err != nil {
		return "", cli.Usagef("%w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	switch {
	case err != nil:
		return "", cli.Usagef("%w", err)
	case len(data) > limit:
		return "", cli.Usagef("%s has more than %d bytes: it must have only the chain or the key", path, limit)
	case !strings.Contains(string(data), "-----BEGIN "):
		return "", cli.Usagef("%s is not a PEM file: it has no line that begins with -----BEGIN", path)
	}
	return string(data), nil
}
