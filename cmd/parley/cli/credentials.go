package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
)

// Environment variables for secrets. Secrets are never passed as arguments, because every user of
// the machine can see the arguments of a process.
const (
	PasswordEnv     = "PARLEY_PASSWORD"
	NewPasswordEnv  = "PARLEY_NEW_PASSWORD"
	TokenEnv        = "PARLEY_TOKEN"
	InviteEnv       = "PARLEY_INVITE"
	ClientSecretEnv = "PARLEY_CLIENT_SECRET"
)

// LoginFlags holds the flags that say as whom a command logs in.
type LoginFlags struct {
	User         string
	PasswordFile string
	TokenFile    string

	// Prompt reads a secret from the terminal without echo. It is nil if there is no terminal.
	Prompt func(prompt string) (parley.Secret, error)

	resolved *parley.Credentials // set by Remote.Credentials; nil for an anonymous client
}

func (l *LoginFlags) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&l.User, "user", "", "log in as this `user`, with the password in PARLEY_PASSWORD")
	f.StringVar(&l.PasswordFile, "password-file", "", "`file` with the password, instead of PARLEY_PASSWORD")
	f.StringVar(&l.TokenFile, "token-file", "", "`file` with a token to log in with, instead of PARLEY_TOKEN")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) { l.Prompt = SecretPrompt(cmd.InOrStdin(), cmd.ErrOrStderr()) }
}

// Credentials returns the credentials from the flags and the environment, or nil for an anonymous
// client. On a terminal, it prompts for a missing password if the account needs one.
func (r *Remote) Credentials() (*parley.Credentials, error) {
	l := &r.Login
	token, err := ReadSecret(l.TokenFile, TokenEnv)
	if err != nil || token == "" && l.User == "" {
		return nil, err
	}
	l.resolved = &parley.Credentials{User: l.User, Token: token}
	if token != "" {
		return l.resolved, nil
	}
	l.resolved.Password, err = ReadSecret(l.PasswordFile, PasswordEnv)
	if err == nil && l.resolved.Password == "" && l.Prompt != nil && r.hasPassword() {
		l.resolved.Password, err = l.Prompt("Password of " + Escape(l.User) + ": ")
	}
	return l.resolved, err
}

// AddHint appends instructions for logging in to an authentication error. It returns other errors
// unchanged.
func (l *LoginFlags) AddHint(err error) error {
	switch {
	case parley.CodeOf(err) != parley.CodeUnauthenticated:
		return err
	case l.resolved == nil:
		return fmt.Errorf("%w; use --user NAME and PARLEY_PASSWORD, or PARLEY_TOKEN", err)
	case l.resolved.Password == "" && l.resolved.Token == "":
		return fmt.Errorf("%w; check --user, and set PARLEY_PASSWORD if the user has a password", err)
	}
	return err
}

// Password returns a user's password from --password-file, PARLEY_PASSWORD or a prompt. The first
// two are skipped if --user names somebody else.
func (l *LoginFlags) Password(user string) (Password parley.Secret, err error) {
	if l.User == "" || l.User == user {
		Password, err = ReadSecret(l.PasswordFile, PasswordEnv)
	}
	if err == nil && Password == "" && l.Prompt != nil {
		Password, err = l.Prompt("Password of " + Escape(user) + ": ")
	}
	return Password, err
}

// NewPassword returns a new password from a file, from the environment variable env, or from a
// prompt that asks twice. It returns "" if none is given.
func (l *LoginFlags) NewPassword(prompt, file, env string) (parley.Secret, error) {
	password, err := ReadSecret(file, env)
	if err != nil || password != "" || l.Prompt == nil {
		return password, err
	}
	if password, err = l.Prompt(prompt); err != nil || password == "" {
		return "", err
	}
	again, err := l.Prompt("Once more: ")
	if err == nil && again != password {
		err = errors.New("the two passwords differ")
	}
	return password, err
}

// ReadSecret reads a secret from a file or, if file is "", from the environment variable env.
func ReadSecret(file, env string) (parley.Secret, error) {
	if file == "" {
		return parley.Secret(os.Getenv(env)), nil
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return "", Usagef("%w", err)
	}
	s := strings.TrimRight(string(b), "\r\n")
	if s == "" {
		return "", Usagef("%s is empty", file)
	}
	return parley.Secret(s), nil
}
