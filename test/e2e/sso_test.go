package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/oidcprovider"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// object is a request or an answer in JSON.
type object map[string]any

func (o object) text(key string) string {
	text, _ := o[key].(string)
	return text
}

// sso is a cluster with single sign-on, and its provider.
type sso struct {
	t        *testing.T
	cluster  *local.Cluster
	provider *oidcprovider.Provider
	seen     strings.Builder // all answers and outputs, in which the secret must not be
}

const ssoPassword = "for a rainy day"

func startSSO(t *testing.T, nodes int) *sso {
	c := &sso{t: t, provider: oidcprovider.Start()}
	t.Cleanup(c.provider.Close)
	c.cluster = harness.StartClusterWith(t, local.Config{Nodes: nodes, IRC: true, Args: harness.LongTimeoutFlags()})
	c.admin("policy", "auth", "required")
	c.admin("policy", "registration", "invite")
	wait.Until(t, "the addresses of all nodes are known", func() bool { return strings.Count(c.admin("sso"), "http://") == nodes })
	out := c.admin("sso", "set", "--issuer", c.provider.URL, "--client-id", oidcprovider.ClientID,
		"--client-secret-file", c.file(oidcprovider.ClientSecret+"\n"), "--name", "Acme")
	for _, n := range c.cluster.Nodes() {
		c.wantText(out, "\n  "+redirectURIOf(n)+"\n")
	}
	return c
}

func redirectURIOf(n *local.Node) string { return "http://" + n.Client + "/" }

func (c *sso) file(text string) string {
	path := filepath.Join(c.t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return path
}

func (c *sso) wantText(got string, parts ...string) {
	c.t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			c.t.Errorf("%q is not in:\n%s", part, got)
		}
	}
}

// admin runs a subcommand of 'parley admin' at the first node.
func (c *sso) admin(args ...string) string {
	c.t.Helper()
	out := harness.MustAdmin(c.t, c.cluster.Nodes()[0], append([]string{"admin"}, args...)...)
	c.seen.WriteString(out)
	return out
}

// call makes a call in JSON, and repeats it until the cluster has answered. wantReason is "" for a success.
func (c *sso) call(n *local.Node, authorization, method string, request object, wantReason parley.Reason) (answer object) {
	c.t.Helper()
	body, _ := json.Marshal(request)
	harness.Eventually(c.t, func() error {
		r, _ := http.NewRequestWithContext(c.t.Context(), http.MethodPost, redirectURIOf(n)+"parley.v1.ChatService/"+method, bytes.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		if authorization != "" {
			r.Header.Set("Authorization", authorization)
		}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		answer = nil
		if err := json.NewDecoder(io.TeeReader(response.Body, &c.seen)).Decode(&answer); err != nil || response.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("%s: %v, %v", method, answer, err)
		}
		return nil
	})
	if answer.text("reason") != string(wantReason) {
		c.t.Fatalf("%s: %v, want %q", method, answer, wantReason)
	}
	return answer
}

// begin logs a person in at the provider, and returns the request for FinishSSOLogin.
func (c *sso) begin(n *local.Node, user string) object {
	c.t.Helper()
	attempt := c.call(n, "", "BeginSSOLogin", object{"redirectUri": redirectURIOf(n)}, "")
	code, state := c.provider.Authorize(attempt.text("url"), oidcprovider.Person("sub-"+user, user+"@example.org"))
	return object{"redirectUri": redirectURIOf(n), "verifier": attempt["verifier"], "code": code, "state": state}
}

// finish ends a first login as the web client does, and returns the authorization with the user's token.
func (c *sso) finish(n *local.Node, callback object) string {
	c.t.Helper()
	proof := c.call(n, "", "FinishSSOLogin", callback, "")
	login := c.call(n, "", "SSOLogin", object{"proof": proof["proof"], "newUser": proof["suggestedName"]}, "")
	ticket := "Bearer " + login.text("ticket")
	c.call(n, ticket, "SetPassword", object{"user": login["user"], "newPassword": ssoPassword}, "")
	return "Bearer " + c.call(n, ticket, "IssueToken", object{"user": login["user"]}, "").text("token")
}

func passwordOf(user string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+ssoPassword))
}

// TestSSOLoginNeedsNoNodeAndChatNoProvider kills the node that has begun a login, and then restarts
// all nodes while the provider is silent.
func TestSSOLoginNeedsNoNodeAndChatNoProvider(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 3)
	first, other := c.cluster.Nodes()[0], c.cluster.Nodes()[1]
	callback := c.begin(first, "ann")
	first.Kill()
	token := c.finish(other, callback)
	c.call(other, "", "FinishSSOLogin", callback, parley.ReasonSSOLoginRefused)
	interrupted := c.begin(other, "bob")

	c.provider.Intercept(oidcprovider.PathDiscovery, oidcprovider.Silent)
	requests := c.provider.Requests()
	for _, n := range c.cluster.Nodes() {
		n.Kill()
	}
	for _, n := range c.cluster.Nodes() {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	harness.WaitReady(t, c.cluster)
	for _, authorization := range []string{token, passwordOf("ann")} {
		c.call(first, authorization, "Send", object{"to": "ann", "body": "the provider is down"}, "")
	}
	c.call(first, passwordOf("ann"), "IssueToken", object{"user": "ann"}, "")
	if n := c.provider.Requests() - requests; n != 0 {
		t.Errorf("the nodes have asked the provider %d times", n)
	}

	c.provider.Close()
	for method, request := range map[string]object{"BeginSSOLogin": {"redirectUri": redirectURIOf(first)}, "FinishSSOLogin": interrupted} {
		refusal := c.call(first, "", method, request, parley.ReasonProviderUnavailable)
		c.wantText(refusal.text("message"), "Acme is not available: log in with your name and your Parley password")
	}
}

func TestSyncEndsConnectionsAndNotifications(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 1)
	n := c.cluster.Nodes()[0]
	phones := pushservice.New(t)
	pushServer := httptest.NewServer(phones)
	t.Cleanup(pushServer.Close)
	c.admin("policy", "push-hosts", pushServer.Listener.Addr().String())
	boss := c.finish(n, c.begin(n, "boss"))
	var key string
	wait.Until(t, "the cluster has its keys", func() bool {
		key = c.call(n, boss, "GetProfile", object{"user": "boss"}, "").text("pushKey")
		return key != ""
	})
	rooms := []string{"#before", "#after"}
	for _, room := range rooms {
		c.call(n, boss, "CreateRoom", object{"name": room}, "")
	}
	for _, user := range []string{"ann", "carl"} {
		token := c.finish(n, c.begin(n, user))
		c.call(n, token, "SetProfile", object{"user": user, "key": "device:1", "value": phones.Subscribe(pushServer.URL, user, key)}, "")
		for _, room := range rooms {
			c.call(n, token, "SetRole", object{"room": room, "role": "ROOM_ROLE_MEMBER"}, "")
		}
	}
	c.call(n, passwordOf("carl"), "IssueToken", object{"user": "carl", "room": "#after", "scope": "SCOPE_SEND_ONLY", "label": "cron"}, "")
	notified := func(user, room string) bool {
		return slices.ContainsFunc(phones.Notifications(), func(n pushservice.Notification) bool { return n.Device == user && n.Conversation == room })
	}
	page := func(room string) {
		c.call(n, boss, "Send", object{"to": room, "body": "@carl @ann db-1 is down", "attributes": object{"urgent": "true"}}, "")
	}
	page("#before")
	wait.Until(t, "both are notified", func() bool { return notified("ann", "#before") && notified("carl", "#before") })
	irc := logInToIRC(t, n, "carl")

	c.wantText(c.admin("status"), "single sign-on: no list of staff yet")
	harness.WantAdminRefused(t, n, "the list is empty", "admin", "sync", c.file("# nobody\n\n"), "--yes")
	c.wantText(c.admin("sync", c.file("\uFEFFAnn@example.org\r\nsub-boss\r\n")),
		"disabled carl (carl@example.org)\nwebhooks that are still valid", "cron", "in the list: 2, newly disabled: 1")
	if _, err := io.Copy(io.Discard, irc); os.IsTimeout(err) {
		t.Error("carl's connection has not ended")
	}
	page("#after")
	wait.Until(t, "ann is notified", func() bool { return notified("ann", "#after") })
	proof := c.call(n, "", "FinishSSOLogin", c.begin(n, "carl"), "")
	c.call(n, "", "SSOLogin", object{"proof": proof["proof"]}, parley.ReasonUserDisabled)
	c.wantText(c.admin("status"), "single sign-on: the last list of staff is ")
	metrics, _ := n.Get(t.Context(), "/metrics")
	c.wantText(metrics, "\nparley_sso_sync_time_seconds 1.")
	if notified("carl", "#after") {
		t.Error("carl was notified")
	}

	_, out, warnings := harness.RunAdmin(t, n, "admin", "sync", c.file("sub-boss\ncarl@example.org\nUnauthorized\n"))
	c.wantText(out, "disabled ann", "but disabled until 'parley admin enable USER': carl\n")
	c.wantText(warnings, `nor the sub of a linked user: 1, such as "Unauthorized"`)
	c.wantText(c.admin("revoke", "--since", "1h", "--yes"), `webhooks: 1, with the labels ["cron"]`, "Replace each webhook")
}

func TestAdministratorCannotUndoSync(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 1)
	n := c.cluster.Nodes()[0]
	boss := c.finish(n, c.begin(n, "Boss"))
	for _, user := range []string{"ann", "carl", "dora"} {
		c.finish(n, c.begin(n, user))
	}
	c.admin("promote", "boss")
	c.call(n, boss, "SetDisabled", object{"user": "dora", "disabled": true}, "")
	harness.WantAdminRefused(t, n, "over half", "admin", "sync", c.file("sub-Boss\nUnauthorized\n"))
	harness.WantAdminRefused(t, n, "the last administrator", "admin", "sync", c.file("sub-ann\nsub-carl\n"))
	c.admin("sync", c.file("sub-Boss\nsub-ann\n"))
	for _, user := range []string{"carl", "dora"} {
		c.call(n, boss, "SetDisabled", object{"user": user, "disabled": false}, parley.ReasonDisabledByRoot)
	}
}

// logInToIRC returns a connection that the server has welcomed.
func logInToIRC(t *testing.T, n *local.Node, user string) net.Conn {
	conn, err := net.Dial("tcp", n.IRC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(2 * wait.Timeout))
	fmt.Fprintf(conn, "PASS :%s:%s\r\nNICK %[1]s\r\nUSER %[1]s 0 * :%[1]s\r\n", user, ssoPassword)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		if strings.Contains(lines.Text(), " 001 ") {
			return conn
		}
	}
	t.Fatal("IRC has not welcomed ", user)
	return nil
}

// TestClientSecretStaysInTheCluster also goes through the commands for SSO identities, a break-in and a restore.
func TestClientSecretStaysInTheCluster(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 1)
	n := c.cluster.Nodes()[0]
	callback := c.begin(n, "ann")
	token := c.finish(n, callback)
	c.call(n, "", "FinishSSOLogin", callback, parley.ReasonSSOLoginRefused) // the provider's answer quotes the secret
	c.call(n, "", "GetPolicy", object{}, "")
	c.wantText(c.admin("link", "ann", "married@example.org"), "ann stays linked")
	c.wantText(c.admin("users"), "single sign-on: married@example.org")
	c.wantText(c.admin("sso", "--json"), `"on":true`)
	c.admin("policy", "--json")
	backup := c.file(c.admin("backup", "-"))

	c.wantText(c.admin("revoke", "--since", "1h"), "ann  password, tokens: 1", "Nothing has changed")
	c.call(n, token, "ListTokens", object{"user": "ann"}, "")
	c.wantText(c.admin("revoke", "--since", "1h", "--yes"), "These credentials have ended")
	c.call(n, token, "ListTokens", object{"user": "ann"}, parley.ReasonWrongCredentials)
	c.call(n, "", "BeginSSOLogin", object{"redirectUri": redirectURIOf(n)}, parley.ReasonSSOOff)
	c.wantText(c.admin("link", "ann", "ann@example.org"), "ann is reserved") // her identity was new, too
	c.wantText(c.admin("unlink", "ann"), "unlinked ann")
	c.admin("sso", "set", "--issuer", c.provider.URL, "--client-id", oidcprovider.ClientID, "--client-secret-file", c.file("outdated"))
	c.wantText(c.call(n, "", "FinishSSOLogin", c.begin(n, "ann"), parley.ReasonSSOLoginRefused).text("message"), "misconfigured")
	set := []string{"sso", "set", "--issuer", c.provider.URL, "--client-id", "public", "--config", c.file(`name = "n1"`)}
	c.wantText(c.admin(append(set, "--group", "ops")...), "Log in with 127.0.0.1")
	_, _, refusal := harness.RunAdmin(t, n, append([]string{"admin"}, set...)...)
	c.wantText(refusal, "give --group again")

	n.Kill()
	_, entries, _ := harness.RunParley(t, "log", "--data", n.Data)
	c.wantText(entries, "setSSO", "ClientSecret=[secret]")
	lines, _ := n.Tail(1 << 20)
	c.wantText(lines, "sso-set", "invalid_grant")
	for what, text := range map[string]string{"an answer or the backup": c.seen.String(), "'parley log'": entries, "the node's log": lines} {
		if strings.Contains(text, oidcprovider.ClientSecret) {
			t.Errorf("the secret is in %s", what)
		}
	}

	_, _, warnings := harness.RunParley(t, "restore", "--data", n.Data, "--name", n.Name, backup)
	c.wantText(warnings, "Single sign-on will be off")
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	harness.WaitReady(t, c.cluster)
	c.wantText(c.admin("sso"), "single sign-on is off", c.provider.URL)
	c.wantText(c.admin("users"), "single sign-on: married@example.org")
	c.call(n, token, "ListTokens", object{"user": "ann"}, "")
	c.runCommandsOfManual()
}

// runCommandsOfManual runs the commands in docs/sso.md, which need the user ann.
func (c *sso) runCommandsOfManual() {
	manual, err := os.ReadFile("../../docs/sso.md")
	commands := regexp.MustCompile(`(?m)^ *parley admin ([^#\n]+)`).FindAllSubmatch(manual, -1)
	if len(commands) == 0 {
		c.t.Fatal("no commands found: ", err)
	}
	examples := map[string]string{
		"https://login.example.org": c.provider.URL, "secret.txt": c.file("secret"), "staff.txt": c.file("ann@example.org"),
	}
	for _, command := range commands {
		args := strings.Fields(string(command[1]))
		for i, arg := range args {
			args[i] = cmp.Or(examples[arg], arg)
		}
		c.admin(args...)
	}
}

func TestSSOLoginLosesNoSettingByOmission(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 1)
	n := c.cluster.Nodes()[0]
	set := []string{"admin", "sso", "set", "--issuer", c.provider.URL, "--client-id", oidcprovider.ClientID}
	_, _, refusal := harness.RunAdmin(t, n, append(set, "--name", "Acme")...)
	c.wantText(refusal, "give --client-secret-file again")
	_, _, refusal = harness.RunAdmin(t, n, append(set, "--client-secret-file", c.file("new"))...)
	c.wantText(refusal, "give --name again")
	_, out, _ := harness.RunAdmin(t, n, append(set, "--client-secret-file", "", "--name", "")...)
	c.wantText(out, "Log in with 127.0.0.1")

	harness.WantAdminRefused(t, n, "needs a name and a value", append(set, "--claim", "hd")...)
	_, out, warnings := harness.RunAdmin(t, n, append(set, "--claim", "ou=a,dc=b", "--trust-email", "--trust-email-for-reserved")...)
	c.wantText(out, "claims: ou=a,dc=b\n", "and claim reserved users")
	c.wantText(warnings, "can take over a reserved user")
	_, _, refusal = harness.RunAdmin(t, n, append(set, "--trust-email")...)
	c.wantText(refusal, "give --claim again")
	_, _, refusal = harness.RunAdmin(t, n, append(set, "--claim", "")...)
	c.wantText(refusal, "give --trust-email again")
	_, out, _ = harness.RunAdmin(t, n, append(set, "--claim", "", "--trust-email")...)
	c.wantText(out, "all whom the provider knows get in", "but claim no reserved user")
}
