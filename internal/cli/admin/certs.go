package admin

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/cli"
)

func newCertsCmd(a *cli.App) *cobra.Command {
	var dir string
	var hosts []string
	cmd := &cobra.Command{
		Use:   "certs [NODE...]",
		Short: "Create the certificates of a cluster",
		Long: `Certs creates a private certificate authority (ca.pem, ca-key.pem) and a certificate
for each node (n1.pem, n1-key.pem). It keeps valid files, so you can repeat it.

  parley certs n1 n2 n3 --hosts host1,host2,host3

--hosts names the addresses that clients use. Each node needs ca.pem and its own two
files. Keep ca-key.pem away from the nodes.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, names []string) error {
			if len(names) == 0 {
				return cli.Usagef("parley certs: the names of the nodes are missing")
			}
			if len(names) == 1 && cli.DidYouMean(names[0], []string{"show"}) != "" {
				return cli.Usagef("did you mean 'parley certs show'? "+
					"For a node with the name %s, use 'parley certs init' and 'parley certs node %[1]s'", names[0])
			}
			if err := checkNames(names); err != nil {
				return err
			}
			if err := initCerts(a, dir); err != nil {
				return err
			}
			return issueCerts(a, dir, names, hosts)
		},
	}
	cmd.PersistentFlags().StringVar(&dir, "dir", "certs", "`directory` of the certificates")
	addHosts := func(c *cobra.Command) {
		c.Flags().StringSliceVar(&hosts, "hosts", nil, "host `names` and addresses that clients use for the nodes")
	}
	addHosts(cmd)
	node := &cobra.Command{
		Use:   "node NODE...",
		Short: "Create or renew the certificates of nodes",
		Args:  cli.MinArgs("the node's name"),
		RunE: func(_ *cobra.Command, names []string) error {
			if err := checkNames(names); err != nil {
				return err
			}
			return issueCerts(a, dir, names, hosts)
		},
	}
	addHosts(node)
	cmd.AddCommand(
		&cobra.Command{
			Use:   "init",
			Short: "Create the certificate authority, if there is none",
			Args:  cli.ExactArgs(),
			RunE:  func(*cobra.Command, []string) error { return initCerts(a, dir) },
		},
		node,
		newCertsRenewCmd(a, &dir),
		newCertsShowCmd(a, &dir),
	)
	return cmd
}

func checkNames(names []string) error {
	for _, name := range names {
		if err := certs.CheckName(name); err != nil {
			return cli.Usagef("%w", err)
		}
	}
	return nil
}

func initCerts(a *cli.App, dir string) error {
	if err := certs.Init(dir); err != nil {
		return err
	}
	_, err := fmt.Fprintf(a.Stdout, "authority %s\n", filepath.Join(dir, "ca.pem"))
	return err
}

func issueCerts(a *cli.App, dir string, names, hosts []string) error {
	for _, name := range names {
		if err := certs.Issue(dir, name, hosts...); err != nil {
			return err
		}
		if _, err := fmt.Fprintf(a.Stdout, "node %s %s\n", name, certs.Paths(dir, name).Cert); err != nil {
			return err
		}
	}
	return nil
}

func newCertsRenewCmd(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "renew [NAME...]",
		Short: "Renew the named certificates, or all that expire within 30 days",
		Long: `Renew issues certificates again, for the same names and keys and for another year. Copy
them to their nodes. The nodes use them without a restart.`,
		RunE: func(_ *cobra.Command, names []string) error {
			if err := checkNames(names); err != nil {
				return err
			}
			if len(names) == 0 {
				infos, err := readCerts(*dir)
				if err != nil {
					return err
				}
				for _, c := range infos {
					if c.due && c.Role != certs.RoleAuthority && c.Role != certs.RoleUnknown {
						names = append(names, c.Subject)
					}
				}
			}
			for _, name := range names {
				if err := certs.Renew(*dir, name); err != nil {
					return err
				}
				if _, err := fmt.Fprintf(a.Stdout, "renewed %s %s\n", name, certs.Paths(*dir, name).Cert); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// certInfo describes a certificate in the output of `parley certs show`.
type certInfo struct {
	File    string     `json:"file"`
	Subject string     `json:"subject"`
	Role    certs.Role `json:"role"`
	Hosts   []string   `json:"hosts"`
	CA      bool       `json:"ca"`
	Until   time.Time  `json:"until"`
	Days    int        `json:"days_left"` // negative once expired
	due     bool       // should be renewed
}

func newCertsShowCmd(a *cli.App, dir *string) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show",
		Short: "List the certificates and when they expire",
		Args:  cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			infos, err := readCerts(*dir)
			if err != nil {
				return a.ReportJSON(asJSON, err)
			}
			if asJSON {
				return cli.PrintJSON(a.Stdout, map[string]any{"certificates": infos})
			}
			w := tabwriter.NewWriter(a.Stdout, 0, 0, 2, ' ', 0)
			fmt.Fprintln(w, "FILE\tNAME\tROLE\tHOSTS\tUNTIL\tDAYS LEFT")
			for _, c := range infos {
				advice := ""
				if c.due {
					advice = " (renew it)"
				}
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%d%s\n", cli.Escape(c.File), cli.Escape(c.Subject), cmp.Or(c.Role, "unknown"),
					cli.Escape(cmp.Or(strings.Join(c.Hosts, " "), "-")), c.Until.Format(time.DateOnly), c.Days, advice)
			}
			return w.Flush()
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

// readCerts reads all certificates in dir. The first is that of the authority.
func readCerts(dir string) ([]certInfo, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.pem"))
	if err != nil {
		return nil, err
	}
	infos := []certInfo{}
	for _, file := range files {
		if strings.HasSuffix(file, "-key.pem") {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			cert, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
			info := certInfo{
				File:    file,
				Subject: cert.Subject.CommonName,
				Role:    certs.RoleOf(cert),
				Hosts:   cert.DNSNames,
				CA:      cert.IsCA,
				Until:   cert.NotAfter,
				Days:    int(math.Floor(time.Until(cert.NotAfter).Hours() / 24)),
				due:     certs.Due(cert),
			}
			for _, ip := range cert.IPAddresses {
				info.Hosts = append(info.Hosts, ip.String())
			}
			infos = append(infos, info)
		}
	}
	if len(infos) == 0 {
		return nil, fmt.Errorf("%s holds no certificates: 'parley certs --dir %s n1 n2 n3' makes them", dir, dir)
	}
	slices.SortStableFunc(infos, func(x, y certInfo) int {
		if x.CA != y.CA {
			if x.CA {
				return -1
			}
			return 1
		}
		return strings.Compare(x.File, y.File)
	})
	return infos, nil
}
