package providers

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

var dexFlag = flag.String("dex", "", "the binary of dex; empty: use the example server of zitadel/oidc")

// The example server has this client built in. dex gets the same one.
const (
	clientID     = "web"
	clientSecret = "secret"
)

// All employees have this password at the provider. dex takes its bcrypt hash.
const (
	ssoPassword     = "password"
	ssoPasswordHash = "$2a$10$2b2cU8CPhOTaGrs1HRQuAueS7JTT5ZHsHSzYiFPm1leZck7Mc8T4W"
)

// employee is an account at the provider.
type employee struct {
	subject  string
	username string // the claim preferred_username
	address  string // verified
}

// provider is the process of an OpenID provider.
type provider struct {
	issuer  string
	process *exec.Cmd
	// loginField selects the field of its login form that takes loginOf.
	loginField string
	loginOf    func(employee) string
}

// startProvider runs the provider that the flag -dex chooses, until the test ends.
func startProvider(t *testing.T, redirectURIs []string, staff []employee) *provider {
	t.Helper()
	port, err := local.FreePort("127.0.0.1", nil)
	check(t, err)
	configure := configureZitadel
	if *dexFlag != "" {
		configure = configureDex
	}
	p := configure(t, port, redirectURIs, staff)

	var output strings.Builder
	p.process.Stdout, p.process.Stderr = &output, &output
	check(t, p.process.Start())
	t.Cleanup(func() {
		p.stop()
		if t.Failed() {
			t.Logf("--- log of the provider\n%s", output.String()[max(0, output.Len()-2<<10):])
		}
	})
	client := http.Client{Timeout: wait.Timeout}
	harness.Eventually(t, func() error {
		response, err := client.Get(strings.TrimSuffix(p.issuer, "/") + "/.well-known/openid-configuration")
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	return p
}

// configureZitadel builds the example server in the version that go.mod names. Its ID token has no name, address or
// groups, and its issuer ends in a slash.
func configureZitadel(t *testing.T, port int, redirectURIs []string, staff []employee) *provider {
	build := exec.Command("go", "build", "-mod=mod", "-o", "bin/zitadel", "github.com/zitadel/oidc/v3/example/server")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	users := make(map[string]object)
	for _, e := range staff {
		users[e.subject] = object{
			"ID": e.subject, "Username": e.username, "Password": ssoPassword, "Email": e.address, "EmailVerified": true,
		}
	}
	process := exec.Command("bin/zitadel")
	process.Env = []string{
		fmt.Sprint("PORT=", port), "USERS_FILE=" + writeJSON(t, users), "REDIRECT_URI=" + strings.Join(redirectURIs, ","),
	}
	return &provider{
		issuer: fmt.Sprintf("http://localhost:%d/", port), process: process,
		loginField: "#username", loginOf: func(e employee) string { return e.username },
	}
}

// configureDex gives dex a password database. Its ID token has all claims, and its issuer has a path.
func configureDex(t *testing.T, port int, redirectURIs []string, staff []employee) *provider {
	var users []object
	for _, e := range staff {
		users = append(users, object{
			"userID": e.subject, "username": e.username, "preferredUsername": e.username,
			"hash": ssoPasswordHash, "email": e.address, "emailVerified": true,
		})
	}
	issuer := fmt.Sprintf("http://localhost:%d/dex", port)
	config := writeJSON(t, object{ // JSON is YAML
		"issuer":           issuer,
		"storage":          object{"type": "memory"},
		"web":              object{"http": fmt.Sprint("127.0.0.1:", port)},
		"oauth2":           object{"skipApprovalScreen": true},
		"staticClients":    []object{{"id": clientID, "secret": clientSecret, "name": "Parley", "redirectURIs": redirectURIs}},
		"enablePasswordDB": true,
		"staticPasswords":  users,
	})
	return &provider{
		issuer: issuer, process: exec.Command(*dexFlag, "serve", config),
		loginField: "#login", loginOf: func(e employee) string { return e.address },
	}
}

// freeze makes the provider silent: the kernel still accepts its connections, but nothing answers.
func (p *provider) freeze(t *testing.T) { check(t, p.process.Process.Signal(syscall.SIGSTOP)) }

// stop kills the provider, so that its port refuses connections. Further calls do nothing.
func (p *provider) stop() {
	p.process.Process.Kill() // it may have exited
	p.process.Wait()         // it was killed
}

// object is a JSON object.
type object map[string]any

// writeJSON returns the name of a temporary file with value in it.
func writeJSON(t *testing.T, value any) string {
	t.Helper()
	text, err := json.Marshal(value)
	check(t, err)
	return writeFile(t, string(text))
}

// writeFile returns the name of a temporary file with text in it.
func writeFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
