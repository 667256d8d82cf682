package peer

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/certs"
)

// TestRevokeCerts: the certificate of a removed node is refused at both ends, also on open connections. A new
// one is accepted.
func TestRevokeCerts(t *testing.T) {
	t.Parallel()
	dir := authority(t, "n1", "n2")
	n1, _ := listen(t, dir, "n1")
	n2, _ := listen(t, dir, "n2")
	n1.Serve(fake())
	n2.Serve(fake())
	introduced(n1, n2)
	connected(t, n1, "n2")
	connected(t, n2, "n1")

	removed := certs.Issued(n2.Certs().Leaf()).Add(time.Second)
	n1.RevokeCerts("n2", removed)
	eventually(t, "n2 hears that it is revoked", func() bool { return parley.CodeOf(n2.Peer("n1").Err()) == parley.CodePermissionDenied })
	var refusal error
	eventually(t, "n1 does not connect to it", func() bool {
		refusal = n1.Peer("n2").Err()
		return refusal != nil && strings.Contains(refusal.Error(), "n2 was removed")
	})
	if parley.CodeOf(refusal) == parley.CodePermissionDenied {
		t.Error("n1 is told that its own certificate is revoked:", refusal)
	}

	files := certs.Paths(dir, "n2")
	eventually(t, "a certificate that was made later", func() bool {
		must(t, os.Remove(files.Cert))
		must(t, os.Remove(files.Key))
		must(t, certs.Issue(dir, "n2"))
		n2.Certs().Check()
		return !certs.Issued(n2.Certs().Leaf()).Before(removed)
	})
	connected(t, n1, "n2")
	connected(t, n2, "n1")
}

// TestNewAuthority: connections end when the authority of the other node is not trusted any more.
func TestNewAuthority(t *testing.T) {
	old, fresh := authority(t, "n1", "n2"), authority(t, "n1", "n2")
	read := func(dir, name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return b
	}
	own := t.TempDir() // the files of n1
	put := func(name string, text []byte) {
		must(t, os.WriteFile(filepath.Join(own, name+".new"), text, 0o600))
		must(t, os.Rename(filepath.Join(own, name+".new"), filepath.Join(own, name)))
	}
	put("ca.pem", append(read(old, "ca.pem"), read(fresh, "ca.pem")...))
	put("n1.pem", read(old, "n1.pem"))
	put("n1-key.pem", read(old, "n1-key.pem"))
	n1, _ := listen(t, own, "n1")
	n2, _ := listen(t, old, "n2")
	n1.Serve(fake())
	n2.Serve(fake())
	introduced(n1, n2)
	connected(t, n1, "n2")

	put("n1.pem", read(fresh, "n1.pem"))
	put("n1-key.pem", read(fresh, "n1-key.pem"))
	n1.Certs().Check()
	if err := n1.Peer("n2").Err(); err != nil {
		t.Errorf("while both authorities are trusted: %v", err)
	}
	put("ca.pem", read(fresh, "ca.pem"))
	n1.Certs().Check()
	eventually(t, "the connection has ended", func() bool { return n1.Peer("n2").Err() != nil })
}
