package cli

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/certs"
)

// clientPort is the default port for clients.
const clientPort = "3000"

// Remote holds the flags that say how to connect to a cluster as a client.
type Remote struct {
	Servers []string
	Timeout time.Duration
	TLS     bool
	CA      string
	Login   LoginFlags
	Stale   bool // --stale, which only commands that read have
}

// AddFlags defines the connection and login flags on cmd. timeout is the help text of --timeout.
func (r *Remote) AddFlags(cmd *cobra.Command, timeout string) {
	f := cmd.Flags()
	f.StringSliceVar(&r.Servers, "servers", []string{"127.0.0.1:3000", "127.0.0.1:3001", "127.0.0.1:3002"},
		"client `addresses` of the nodes; one is enough")
	f.DurationVar(&r.Timeout, "timeout", 10*time.Second, timeout)
	f.BoolVar(&r.TLS, "tls", false, "use TLS, and trust the certificate authorities of the system")
	r.Login.addFlags(cmd)
	r.addCompletion(cmd)
	f.StringVar(&r.CA, "ca", "",
		"use TLS, and trust the certificates in this `file`, such as those from 'parley admin certificate --pem'")
}

// TimeoutUsage is the usual help text of --timeout.
const TimeoutUsage = "maximum `time` for the command"

// Dial returns a client, which connects in the background. If change is not nil, it can adjust the
// configuration first; credentials that it sets replace those from the flags.
func (r *Remote) Dial(change func(*client.Config)) (*client.Client, error) {
	cfg, err := r.config()
	if err != nil {
		return nil, err
	}
	if change != nil {
		change(&cfg)
	}
	if cfg.Credentials == nil {
		who, err := r.Credentials()
		if err != nil {
			return nil, err
		}
		if who != nil {
			cfg.Credentials = client.Static(*who)
		}
	}
	return client.New(cfg)
}

// config returns the configuration of a client without a login.
func (r *Remote) config() (cfg client.Config, err error) {
	if cfg.Servers, err = serverAddresses(r.Servers); err != nil {
		return cfg, err
	}
	if r.Timeout <= 0 {
		return cfg, Usagef("--timeout: %v must be more than 0", r.Timeout)
	}
	cfg.TLS, err = r.tlsConfig()
	return cfg, err
}

// hasPassword asks the cluster whether the user needs a password.
func (r *Remote) hasPassword() bool {
	cfg, err := r.config()
	if err != nil {
		return false // the command itself will report the bad flag
	}
	cfg.Credentials = client.Static(parley.Credentials{User: r.Login.User})
	c, err := client.New(cfg)
	if err != nil {
		return false
	}
	defer c.Close()
	ctx, cancel := r.WithTimeout(context.Background(), c)
	defer cancel()
	if r.Stale {
		ctx, _ = parley.WithStale(ctx)
	}
	answer, err := c.Get(ctx, parley.Inbox{User: r.Login.User, Limit: -1})
	return answer.Code == parley.CodeUnauthenticated || parley.ReasonOf(err) == parley.ReasonCredentialsUnconfirmed
}

// UsesTLS reports whether --tls or --ca is given.
func (r *Remote) UsesTLS() bool { return r.TLS || r.CA != "" }

func (r *Remote) tlsConfig() (*tls.Config, error) {
	if !r.UsesTLS() {
		return nil, nil
	}
	cfg, err := certs.ClientConfig(r.CA)
	if err != nil {
		return nil, Usagef("--ca: %w", err)
	}
	return cfg, nil
}

// serverAddresses checks addresses, and adds the default port if one is missing.
func serverAddresses(list []string) ([]string, error) {
	var out []string
	for _, s := range list {
		s = strings.TrimSpace(s)
		if s == "" {
			continue
		}
		host, port, err := net.SplitHostPort(s)
		if err != nil {
			host, port = strings.Trim(s, "[]"), clientPort
			if strings.Contains(host, ":") && net.ParseIP(host) == nil {
				return nil, Usagef("--servers: %q is not host:port", s)
			}
		}
		if host == "" {
			host = "127.0.0.1"
		}
		if _, err := net.LookupPort("tcp", port); err != nil {
			return nil, Usagef("--servers: %q has no valid port", s)
		}
		out = append(out, net.JoinHostPort(host, port))
	}
	if len(out) == 0 {
		return nil, Usagef("--servers: no address given")
	}
	return out, nil
}

// withClient dials, calls f with a context from [Remote.WithTimeout], and closes the client.
func (r *Remote) withClient(ctx context.Context, change func(*client.Config), f ClientFunc) error {
	c, err := r.Dial(change)
	if err != nil {
		return err
	}
	defer c.Close()
	limited, cancel := r.WithTimeout(ctx, c)
	defer cancel()
	return r.Login.AddHint(f(limited, c, NewSession(c)))
}
