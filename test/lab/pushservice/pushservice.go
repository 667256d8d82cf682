// Package pushservice is a fake Web Push service for tests, together with its devices. It accepts
// notifications (RFC 8030), verifies their VAPID signatures (RFC 8292), and decrypts them
// (RFC 8291). It shares no code with the sender, so that it checks the sender independently.
// [Ntfy] stands in for ntfy.
package pushservice

import (
	"bytes"
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Service is an http.Handler. A request that breaks a rule fails the test.
type Service struct {
	t       testing.TB
	mu      sync.Mutex
	devices map[string]device     // by name
	taken   []func() Notification // each checks and decrypts a request
	got     []Notification
}

type device struct {
	origin, serverKey string
	key               *ecdh.PrivateKey
	auth              []byte
}

// Notification is a decrypted push message that a device has received.
type Notification struct {
	Device string
	Time   time.Time

	Tag, Title, Body, Conversation, Selection string
	Urgent, Renotify, Silent                  bool
}

// New returns a service without devices.
func New(t testing.TB) *Service { return &Service{t: t, devices: make(map[string]device)} }

var b64 = base64.RawURLEncoding

// Subscribe adds a device that accepts only messages signed with serverKey. origin is the URL of
// the service. It returns the subscription as JSON, as a browser would.
func (s *Service) Subscribe(origin, name, serverKey string) string {
	d := device{origin, serverKey, must(ecdh.P256().GenerateKey(rand.Reader)), []byte(rand.Text()[:16])}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.devices[name] = d
	return fmt.Sprintf(`{"endpoint":"%s/%s","expirationTime":null,"keys":{"p256dh":%q,"auth":%q}}`,
		origin, name, b64.EncodeToString(d.key.PublicKey().Bytes()), b64.EncodeToString(d.auth))
}

// Notifications returns all notifications so far, in the order of their arrival.
func (s *Service) Notifications() []Notification {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, open := range s.taken[len(s.got):] {
		s.got = append(s.got, open())
	}
	return slices.Clip(s.got)
}

// Count returns the number of notifications so far. Unlike Notifications, it does not verify or
// decrypt them: in reality other machines do that, so it must not distort a measurement.
func (s *Service) Count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.taken)
}

func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a := Notification{Device: r.URL.Path[1:], Time: time.Now()}
	s.mu.Lock()
	d, known := s.devices[a.Device]
	s.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	if !known || err != nil { // a read error means that the sender has crashed
		w.WriteHeader(http.StatusNotFound)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken = append(s.taken, func() Notification {
		text, err := d.decrypt(body)
		err = cmp.Or(checkHeaders(r), d.checkSignature(r.Header.Get("Authorization")), err, json.Unmarshal(text, &a))
		if err != nil {
			s.t.Errorf("push to %s: %v", a.Device, err)
		}
		return a
	})
	w.WriteHeader(http.StatusCreated)
}

var (
	headers = map[string]*regexp.Regexp{
		"TTL":              regexp.MustCompile(`^[1-9]\d*$`), // with 0, a phone that is off gets nothing
		"Topic":            regexp.MustCompile(`^[\w-]{0,32}$`),
		"Urgency":          regexp.MustCompile(`^(|very-low|low|normal|high)$`),
		"Content-Encoding": regexp.MustCompile(`^aes128gcm$`),
	}
	vapid   = regexp.MustCompile(`^vapid t=([\w-]+\.[\w-]+)\.([\w-]{86}), ?k=([\w-]{87})$`)
	contact = regexp.MustCompile(`^(https://.|mailto:[^:]+@)`)
)

func checkHeaders(r *http.Request) error {
	for name, valid := range headers {
		if r.Method != http.MethodPost || !valid.MatchString(r.Header.Get(name)) {
			return fmt.Errorf("%s with %s: %q", r.Method, name, r.Header.Get(name))
		}
	}
	return nil
}

func (d device) checkSignature(header string) error {
	parts := vapid.FindStringSubmatch(header)
	if parts == nil || parts[3] != d.serverKey {
		return fmt.Errorf("%q is not signed with the key of the subscription", header)
	}
	key := must(ecdsa.ParseUncompressedPublicKey(elliptic.P256(), must(b64.DecodeString(d.serverKey))))
	sum, signature := sha256.Sum256([]byte(parts[1])), must(b64.DecodeString(parts[2]))
	if !ecdsa.Verify(key, sum[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:])) {
		return errors.New("the signature is wrong")
	}
	var token struct {
		Alg, Aud, Sub string
		Exp           int64
	}
	for part := range strings.SplitSeq(parts[1], ".") {
		if err := json.Unmarshal(must(b64.DecodeString(part)), &token); err != nil {
			return err
		}
	}
	left := time.Until(time.Unix(token.Exp, 0))
	validExpiry := left > 0 && left <= 24*time.Hour
	if token.Alg != "ES256" || token.Aud != d.origin || !validExpiry || !contact.MatchString(token.Sub) {
		return fmt.Errorf("the token says %+v", token)
	}
	return nil
}

// decrypt decrypts an aes128gcm body (RFC 8188): 16 bytes of salt, the record size, the sender's
// key with its length, and one record.
func (d device) decrypt(body []byte) ([]byte, error) {
	if len(body) < 86 || len(body) > 4096 || body[20] != 65 || int(binary.BigEndian.Uint32(body[16:])) < len(body)-86 {
		return nil, fmt.Errorf("a body of %d bytes is not one record", len(body))
	}
	salt, sender, record := body[:16], body[21:86], body[86:]
	shared := must(d.key.ECDH(must(ecdh.P256().NewPublicKey(sender))))
	secret := must(hkdf.Key(sha256.New, shared, d.auth, "WebPush: info\x00"+string(d.key.PublicKey().Bytes())+string(sender), 32))
	key := must(hkdf.Key(sha256.New, secret, salt, "Content-Encoding: aes128gcm\x00", 16))
	nonce := must(hkdf.Key(sha256.New, secret, salt, "Content-Encoding: nonce\x00", 12))
	padded, err := must(cipher.NewGCM(must(aes.NewCipher(key)))).Open(nil, nonce, record, nil)
	text, isLast := bytes.CutSuffix(bytes.TrimRight(padded, "\x00"), []byte{2})
	if err == nil && !isLast {
		err = errors.New("the padding is wrong")
	}
	return text, err
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
