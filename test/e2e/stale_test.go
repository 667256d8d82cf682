package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// The nodes die one after the other. The administrator hears which one lacks a change, and the last one
// can be read with each protocol.
func TestLastNodeCanBeRead(t *testing.T) {
	t.Parallel()
	const password = "a long password"
	c := harness.StartCluster(t, 3, harness.LongTimeoutFlags()...)
	last, second, third := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]
	anonymous := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, anonymous, parley.CreateUser{Name: "ann", Password: password})
	harness.MustDo(t, anonymous, parley.CreateUser{Name: "carl"})
	third.Kill()
	// With two nodes left, the last one has all that is acknowledged from now on.
	web := harness.NewFileClient(t, client.Config{}, last, "ann:"+password)
	filePath := web.Send(http.StatusOK, "", "carl", web.Upload("", "the runbook"))
	harness.Eventually(t, func() error {
		_, stdout, stderr := harness.RunAdmin(t, last, "admin", "disable", "carl", "--json")
		if !strings.Contains(stdout, `"not_applied":["n3"]`) || !strings.Contains(stderr, "warning: not applied on n3. ") {
			return fmt.Errorf("disable: %s%s", stdout, stderr)
		}
		return nil
	})
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(command string, timeout time.Duration) (int, string, string) {
		return harness.RunParley(t, append(strings.Fields(command), "--servers", last.Client,
			"--user", "ann", "--password-file", passwordFile, "--timeout", timeout.String())...)
	}
	harness.Eventually(t, func() error {
		_, stdout, stderr := run("token revoke --all", wait.Timeout)
		if !strings.Contains(stderr, "warning: probably not applied on n3. ") {
			return fmt.Errorf("token revoke: %s%s", stdout, stderr)
		}
		return nil
	})
	second.Kill()

	const history = "/parley.v1.ChatService/History?stale"
	for path, body := range map[string]string{filePath + "?stale": "", history: `{"conversation": "carl"}`} {
		var header http.Header
		harness.Eventually(t, func() error { // the leader's lease may still be valid
			header, _ = web.Want(http.StatusOK, "", path, body, "Content-Type", "application/json")
			_, err := time.Parse(time.RFC3339, header.Get("Parley-As-Of"))
			return err
		})
	}

	conn, err := grpc.NewClient(last.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "parley-stale", "true"), wait.Timeout)
	defer cancel()
	var trailer metadata.MD
	users, err := parleyv1.NewChatServiceClient(conn).ListUsers(ctx, &parleyv1.ListUsersRequest{}, grpc.Trailer(&trailer))
	if len(users.GetNames()) != 2 || len(trailer.Get("parley-as-of")) != 1 {
		t.Errorf("gRPC: %v, %v, trailer %v", users, err, trailer)
	}

	for command, want := range map[string]string{
		"history carl": "graph.png", "search graph --json": `"as_of":"`, "file get carl -o -": "the runbook", "list": "carl",
	} {
		status, stdout, stderr := run(command+" --stale", wait.Timeout)
		if status != 0 || !strings.Contains(stdout, want) || !strings.Contains(stderr, "read-only, as of ") {
			t.Errorf("%s: status %d: %s%s", command, status, stdout, stderr)
		}
	}
	timeout := time.Second
	harness.Eventually(t, func() error {
		status, stdout, stderr := run("history carl", timeout)
		timeout *= 2 // on a busy machine, the node needs longer to say that it has no leader
		if status != 3 || stdout != "" || !strings.Contains(stderr, "try --stale ") {
			return fmt.Errorf("without --stale: status %d: %s%s", status, stdout, stderr)
		}
		return nil
	})
}

// The last node is restarted alone, lacks a file, and serves no stale reads to users.
func TestLastNodeCanBeBackedUp(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, harness.LongTimeoutFlags()...)
	last := c.Nodes()[0]
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.CreateUser{Name: "ann", Password: "a long password"})
	web := harness.NewFileClient(t, client.Config{}, last, "ann:a long password")
	web.Send(http.StatusOK, "", "ann", web.Upload("", "the runbook"))
	harness.MustAdmin(t, last, "admin", "policy", "stale-reads", "0")
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup")
	harness.MustAdmin(t, last, "admin", "backup", file)
	for _, n := range c.Nodes() {
		n.Kill()
	}
	recorded := filepath.Join(last.Data, "last-backup")
	if err := errors.Join(os.Remove(recorded), os.RemoveAll(filepath.Join(last.Data, "group-0", "files")), last.Start()); err != nil {
		t.Fatal(err)
	}

	const mark = "the backup is possibly out of date"
	harness.Eventually(t, func() error {
		status, stdout, stderr := harness.RunAdmin(t, last, "admin", "backup", "--dir", dir, "--stale")
		if status != 0 || !strings.Contains(stderr, mark) || !strings.Contains(stdout, "that no reachable node has") {
			return fmt.Errorf("status %d: %s%s", status, stdout, stderr)
		}
		return nil
	})
	if status, _, stderr := harness.RunAdmin(t, last, "admin", "backup", file); status == 0 || !strings.Contains(stderr, "--stale") {
		t.Errorf("without --stale: status %d: %s", status, stderr)
	}
	if _, stdout, _ := harness.RunAdmin(t, last, "admin", "backup", file, "--stale", "--json"); !strings.Contains(stdout, `"as_of":"`) {
		t.Errorf("to a file: %s", stdout)
	}
	if _, err := os.Stat(recorded); err == nil {
		t.Error("a stale backup counts for the age of backups")
	}
	for _, args := range [][]string{
		{"backup", "verify", dir}, {"backup", "export", file, "--user", "ann"}, {"restore", dir, "--data", t.TempDir()},
	} {
		if status, _, stderr := harness.RunParley(t, args...); status != 0 || !strings.Contains(stderr, mark) {
			t.Errorf("%v: status %d: %s", args, status, stderr)
		}
	}
}
