package cluster

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

const (
	directoryTimeout = 30 * time.Second
	// maxClockError is how far this machine's clock may be from the authority's. It is also the limit for
	// the clocks of the machines that join.
	maxClockError = 5 * time.Minute

	setClock = "set the clock, for example with 'timedatectl set-ntp true', and run this command again"
)

// agreeToTerms shows the terms of service of the certificate authority, and returns an error unless the
// user agrees. The node later tells the authority that they were accepted.
func (c *initCmd) agreeToTerms(ctx context.Context) error {
	terms, err := fetchTerms(ctx, http.DefaultClient, c.acme)
	if err != nil || terms == "" {
		return err
	}
	fmt.Fprintf(c.Stderr, "The certificate authority has these terms of service:\n\n    %s\n\n", cli.Escape(terms))
	switch {
	case c.agreeTOS:
		return nil
	case !cli.IsTerminal(c.Stdin):
		return cli.Usagef("there is no terminal to ask on: if you agree to the terms, add --agree-tos")
	}
	answer := make(chan error, 1)
	go func() { answer <- cli.Confirm(c.Stdin, c.Stderr, "Do you agree to them?") }() // Ctrl-C does not end the read
	select {
	case err = <-answer:
	case <-ctx.Done():
		fmt.Fprintln(c.Stderr)
		return &cli.QuietError{Code: cli.ExitInterrupted}
	}
	if err != nil {
		return fmt.Errorf("%w; --acme names another authority, or none", err)
	}
	fmt.Fprintln(c.Stderr)
	return nil
}

// fetchTerms returns the URL of the terms of service from an ACME directory (RFC 8555, section 7.1.1), or
// "" if there are none. It also checks this machine's clock against the Date header.
func fetchTerms(ctx context.Context, client *http.Client, directory string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, directoryTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, directory, nil)
	if err != nil {
		return "", err
	}
	res, err := client.Do(req)
	if err != nil {
		return "", explainUnreachableAuthority(err)
	}
	defer res.Body.Close()
	if date, err := http.ParseTime(res.Header.Get("Date")); err == nil && time.Since(date).Abs() > maxClockError {
		return "", fmt.Errorf("the clock of this machine shows %s, and that of the certificate authority %s; they may differ by %v: %s",
			formatTime(time.Now()), formatTime(date), maxClockError, setClock)
	}
	if res.StatusCode >= http.StatusInternalServerError {
		return "", explainUnreachableAuthority(fmt.Errorf("%s answers %s", directory, res.Status))
	}
	var body struct {
		NewOrder string
		Meta     struct {
			TermsOfService          string
			ExternalAccountRequired bool
		}
	}
	switch err := json.NewDecoder(io.LimitReader(res.Body, 1<<20)).Decode(&body); {
	case err != nil || body.NewOrder == "":
		return "", fmt.Errorf("%s is no ACME directory (%s): check --acme", directory, res.Status)
	case body.Meta.ExternalAccountRequired:
		return "", fmt.Errorf("%s needs an external account binding, which Parley does not support: "+
			"use another authority, or --acme none", directory)
	}
	return body.Meta.TermsOfService, nil
}

// explainUnreachableAuthority adds advice to the error of a request for the directory.
func explainUnreachableAuthority(err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("the clock of this machine shows %s, but the certificate of the authority's server is valid from %s to %s: %s",
			formatTime(time.Now()), formatTime(invalid.Cert.NotBefore), formatTime(invalid.Cert.NotAfter), setClock)
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("this machine does not trust the certificate authority (%w): install the package ca-certificates; "+
			"put the root of your own authority into /usr/local/share/ca-certificates, and run update-ca-certificates", err)
	}
	// The cause is not wrapped, because a timeout would have the exit status for "no quorum".
	return fmt.Errorf("cannot reach the certificate authority (%v): check this machine's DNS and firewall; "+
		"or begin with --acme none, and repeat the command with the authority's URL before other machines join", err)
}
