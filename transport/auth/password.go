package auth

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"runtime"
	"strings"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/secure/precis"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// Params is the cost of hashing a password with argon2id (RFC 9106).
type Params struct {
	Memory uint32 // KiB; default and minimum 19,456 (19 MiB)
	Passes uint32 // default and minimum 2
}

const (
	minPassword = 8   // bytes of a new password; older ones stay valid
	maxPassword = 256 // bytes; bounds the cost of hashing

	minMemory = 19 << 10
	minPasses = 2
	threads   = 1
	saltSize  = 16
	keySize   = 32
	// A stored verifier with a higher cost than this is treated as damaged.
	maxMemory = 1 << 20
	maxPasses = 64
)

func (p Params) withDefaults() Params {
	return Params{Memory: max(p.Memory, minMemory), Passes: max(p.Passes, minPasses)}
}

func defaultHashes() int { return min(2, max(1, runtime.NumCPU()/2)) }

// hasher hashes passwords. A hash takes a CPU and a lot of memory, so only a few run at a time
// and the rest wait; rateLimiter bounds how many. Hashes that rateLimiter has marked as suspect
// queue separately, so that at most one of them competes with legitimate logins.
type hasher struct {
	params   Params
	slots    chan struct{} // semaphore for the hashes that are being computed
	suspects *fair.CPULimiter
	dummy    string // verifier that matches no password, for users without one
}

func newHasher(cfg Config) *hasher {
	h := &hasher{params: cfg.Params, slots: make(chan struct{}, cfg.Hashes), suspects: fair.NewCPULimiter(1, 8)}
	salt, key := make([]byte, saltSize), make([]byte, keySize)
	rand.Read(salt)
	rand.Read(key)
	h.dummy = formatVerifier(h.params, salt, key)
	return h
}

// hash returns the verifier of a new password.
func (h *hasher) hash(ctx context.Context, suspect bool, password parley.Secret) (string, error) {
	salt := make([]byte, saltSize)
	rand.Read(salt)
	key, err := h.derive(ctx, suspect, h.params, password, salt)
	if err != nil {
		return "", err
	}
	return formatVerifier(h.params, salt, key), nil
}

// verify reports whether the password matches the verifier. If there is no password, it takes just as
// long to report false.
func (h *hasher) verify(ctx context.Context, suspect bool, verifier string, password parley.Secret) (bool, error) {
	hasPassword := verifier != "" && verifier != parley.NoPassword
	if !hasPassword {
		verifier = h.dummy
	}
	p, salt, want, err := parseVerifier(verifier)
	if err != nil {
		return false, parley.Errorf(parley.CodeUnsupported, "this version cannot read the stored password: %v", err)
	}
	key, err := h.derive(ctx, suspect, p, password, salt)
	return err == nil && subtle.ConstantTimeCompare(key, want) == 1 && hasPassword, err
}

func (h *hasher) derive(ctx context.Context, suspect bool, p Params, password parley.Secret, salt []byte) (key []byte, err error) {
	if suspect {
		if e := h.suspects.Do(ctx, func() { key, err = h.derive(ctx, false, p, password, salt) }); e != nil {
			err = parley.Errorf(parley.CodeOverloaded, "canceled while the password waited to be hashed: %v", e)
		}
		return key, err
	}
	select {
	case h.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, parley.Errorf(parley.CodeOverloaded, "canceled while the password waited to be hashed: %v", context.Cause(ctx))
	}
	defer func() { <-h.slots }()
	return argon2.IDKey(canonical(password), salt, p.Passes, p.Memory, threads, keySize), nil
}

// canonical normalizes a password (RFC 8265, OpaqueString), so that different ways of typing the
// same characters give the same bytes.
func canonical(password parley.Secret) []byte {
	if b, err := precis.OpaqueString.Bytes([]byte(password)); err == nil {
		return b
	}
	return []byte(password)
}

// checkPassword returns the refusal of an invalid new password, or a result with CodeOK.
func (auth *Authorizer) checkPassword(password parley.Secret) parley.Result {
	if n := len(password); n < minPassword || n > maxPassword {
		return parley.Result{Code: parley.CodeBadPassword, Reason: parley.ReasonBadPasswordLength,
			Detail: fmt.Sprintf("the password has %d bytes: %d to %d are allowed", n, minPassword, maxPassword)}
	}
	if _, err := precis.OpaqueString.Bytes([]byte(password)); err != nil || !utf8.ValidString(string(password)) {
		return parley.Result{Code: parley.CodeBadPassword, Reason: parley.ReasonBadPasswordCharacter,
			Detail: "the password has control characters, or is not valid UTF-8"}
	}
	return parley.Result{}
}

// A verifier is a PHC string: $argon2id$v=19$m=19456,t=2,p=1$<salt>$<key>. Salt and key are
// base64 without padding.
var phc = base64.RawStdEncoding

func formatVerifier(p Params, salt, key []byte) string {
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, p.Memory, p.Passes, threads,
		phc.EncodeToString(salt), phc.EncodeToString(key))
}

func parseVerifier(s string) (p Params, salt, key []byte, err error) {
	bad := fmt.Errorf("not an argon2id verifier")
	f := strings.Split(s, "$")
	if len(f) != 6 {
		return p, nil, nil, bad
	}
	if _, err := fmt.Sscanf(f[3], "m=%d,t=%d,", &p.Memory, &p.Passes); err != nil {
		return p, nil, nil, bad
	}
	if p.Memory < 8 || p.Memory > maxMemory || p.Passes < 1 || p.Passes > maxPasses {
		return p, nil, nil, bad
	}
	salt, err1 := phc.DecodeString(f[4])
	key, err2 := phc.DecodeString(f[5])
	if err1 != nil || err2 != nil || len(key) != keySize || formatVerifier(p, salt, key) != s {
		return p, nil, nil, bad
	}
	return p, salt, key, nil
}
