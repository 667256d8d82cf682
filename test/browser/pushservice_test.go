package browser

import (
	"bufio"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/encoding/protowire"
)

// fakePushService replaces Google's push service (FCM), so that Chromium gets notifications without
// the internet. Command-line switches point the browser at it, and an HTTPS proxy redirects the
// nodes. It forwards the payloads still encrypted.
type fakePushService struct {
	switches []chromedp.ExecAllocatorOption // for Chromium
	env      []string                       // environment variables for the nodes

	subscriptions sync.Map // url.Values by token
	browser       atomic.Pointer[net.Conn]
}

func startFakePushService(t *testing.T) *fakePushService {
	v, mux := new(fakePushService), http.NewServeMux()
	mux.HandleFunc("/checkin", func(w http.ResponseWriter, _ *http.Request) {
		w.Write(protoMessage{}.number(1, 1).number(3, uint64(time.Now().UnixMilli())).fixed(7, 1).fixed(8, 2))
	})
	mux.HandleFunc("/register", func(w http.ResponseWriter, r *http.Request) {
		token := rand.Text()
		r.ParseForm()
		v.subscriptions.Store(token, r.PostForm)
		io.WriteString(w, "token="+token)
	})
	mux.HandleFunc("POST /fcm/send/{token}", v.push)
	config, file := selfSigned(t, "jmt17.google.com", "fcm.googleapis.com")
	service := httptest.NewUnstartedServer(mux)
	service.TLS = config
	service.StartTLS()
	t.Cleanup(service.Close)
	proxy := serveConns(t, func(c net.Conn) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, "HTTP/1.1 200 OK\r\n\r\n")
		if to, err := net.Dial("tcp", service.Listener.Addr().String()); err == nil {
			defer to.Close()
			go io.Copy(c, to)
			io.Copy(to, c)
		}
	})
	v.env = []string{"HTTPS_PROXY=http://" + proxy, "SSL_CERT_FILE=" + file}
	v.switches = []chromedp.ExecAllocatorOption{
		chromedp.IgnoreCertErrors,
		chromedp.Flag("gcm-checkin-url", service.URL+"/checkin"),
		chromedp.Flag("gcm-registration-url", service.URL+"/register"),
		chromedp.Flag("gcm-mcs-endpoint", "https://"+serveConns(t, func(c net.Conn) { v.serveBrowser(tls.Server(c, config)) })),
	}
	return v
}

// Frame tags of MCS, the protocol on Chromium's connection to its push service.
const (
	frameLoggedIn = 3
	frameMessage  = 8
)

// serveBrowser answers the login of a browser. The first byte of both sides is a version.
func (v *fakePushService) serveBrowser(c net.Conn) {
	if _, err := io.CopyN(c, c, 1); err == nil {
		c.Write(protoMessage{}.text(1, "1").frame(frameLoggedIn))
		v.browser.Store(&c)
		io.Copy(io.Discard, c)
	}
}

func (v *fakePushService) push(w http.ResponseWriter, r *http.Request) {
	found, known := v.subscriptions.Load(r.PathValue("token"))
	switch browser := v.browser.Load(); {
	case !known:
		w.WriteHeader(http.StatusGone)
	case browser == nil:
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		s := found.(url.Values)
		body, _ := io.ReadAll(r.Body)
		pair := func(key, value string) string { return string(protoMessage{}.text(1, key).text(2, value)) }
		message := protoMessage{}.
			text(3, s.Get("sender")).
			text(5, s.Get("app")).
			text(7, pair("subtype", cmp.Or(s.Get("X-subtype"), s.Get("subtype")))).
			text(7, pair("content-encoding", r.Header.Get("Content-Encoding"))).
			text(9, rand.Text()).
			text(21, string(body))
		(*browser).Write(message.frame(frameMessage))
		w.WriteHeader(http.StatusCreated)
	}
}

// protoMessage is a message of Protocol Buffers. Each method adds a field.
type protoMessage []byte

func (p protoMessage) text(n protowire.Number, s string) protoMessage {
	return protowire.AppendString(protowire.AppendTag(p, n, protowire.BytesType), s)
}

func (p protoMessage) number(n protowire.Number, v uint64) protoMessage {
	return protowire.AppendVarint(protowire.AppendTag(p, n, protowire.VarintType), v)
}

func (p protoMessage) fixed(n protowire.Number, v uint64) protoMessage {
	return protowire.AppendFixed64(protowire.AppendTag(p, n, protowire.Fixed64Type), v)
}

func (p protoMessage) frame(kind byte) []byte {
	return append(binary.AppendUvarint([]byte{kind}, uint64(len(p))), p...)
}

// serveConns listens on a free port, calls serve for each connection, and returns the address.
func serveConns(t *testing.T, serve func(net.Conn)) (address string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func(c net.Conn) { defer c.Close(); serve(c) }(c)
		}
	}()
	return l.Addr().String()
}

// selfSigned returns a TLS server configuration with a self-signed certificate for names, and the
// path of a PEM file with that certificate.
func selfSigned(t *testing.T, names ...string) (*tls.Config, string) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	cert := &x509.Certificate{DNSNames: names, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}
	file := filepath.Join(t.TempDir(), "cert.pem")
	cert.Subject.CommonName = names[0]
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	if err = cmp.Or(err, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600)); err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, file
}
