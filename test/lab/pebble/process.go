package pebble

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const version = "v2.10.3"

// install returns the directory that has pebble and pebble-challtestsrv.
func install(t testing.TB) string {
	t.Helper()
	if _, err := exec.LookPath("setpriv"); err != nil {
		// Only Linux has it, and only Linux has all of 127.0.0.0/8 on loopback.
		t.Skip("pebble needs Linux and setpriv: apt-get install util-linux")
	}
	dir, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// build builds the programs into the user's cache directory, unless they are there.
var build = sync.OnceValues(func() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	dir := filepath.Join(cache, "parley-test-pebble-"+version)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	// The tests of several packages may build at once, so the directory appears by a rename.
	temporary, err := os.MkdirTemp(cache, "parley-test-pebble-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(temporary)
	cmd := exec.Command("go", "install", "github.com/letsencrypt/pebble/v2/cmd/...@"+version)
	cmd.Env = append(os.Environ(), "GOBIN="+temporary, "GOFLAGS=") // GOFLAGS may have -race or an overlay
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	renameErr := os.Rename(temporary, dir)
	if _, err := os.Stat(dir); err != nil {
		return "", renameErr
	}
	return dir, nil
})

// run runs a program until the test ends or this process dies. The result says whether it has exited.
func run(t testing.TB, options Options, argv ...string) (exited *atomic.Bool) {
	name := filepath.Base(argv[0])
	argv = append([]string{"setpriv", "--pdeathsig", "KILL"}, argv...)
	if options.Hosts != nil {
		argv = options.Hosts.Command(options.Host, argv)
	}
	// The program outlives t.Context, because the cleanup of its clients may still need it.
	ctx, kill := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0")
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	exited = new(atomic.Bool)
	result := make(chan error, 1)
	go func() {
		// The kernel sends the parent-death signal when the thread that started the process exits.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		result <- cmd.Run()
		exited.Store(true)
	}()
	t.Cleanup(func() {
		kill()
		err := <-result
		if t.Failed() {
			const tail = 4000
			t.Logf("%s: %v; its output ends with:\n%s", name, err, output.Bytes()[max(0, output.Len()-tail):])
		}
	})
	return exited
}

// newServerCertificate returns a self-signed certificate for an IP address, and its key.
func newServerCertificate(t testing.TB, ip string) (certPEM, keyPEM []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "pebble"},
		IPAddresses: []net.IP{net.ParseIP(ip)},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().AddDate(10, 0, 0),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
}
