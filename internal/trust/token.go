package trust

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"
)

// Credential is the secret that a joining node and a member prove to each other: that of a token, or
// the cluster's join secret.
type Credential struct {
	TokenID string // tells the member which secret is meant; "" for the join secret
	Secret  string
}

// ErrCredential means that the other end does not have the secret of a [Credential]. It does not say
// whether a token is unknown or its secret is wrong.
var ErrCredential = errors.New("it does not know this token or join secret")

// MinSecretBytes is the minimum length of a join secret. Anybody who reaches a peer port can try guesses.
const MinSecretBytes = 16

// CheckSecret returns an error if a join secret is too short.
func CheckSecret(secret string) error {
	if len(secret) < MinSecretBytes {
		return fmt.Errorf("the join secret has %d bytes, the minimum is %d: make one with 'openssl rand -hex 16'",
			len(secret), MinSecretBytes)
	}
	return nil
}

// Token lets one machine join a cluster under one name. Only the cluster's own record of it counts, so
// changing Name or Expires achieves nothing.
type Token struct {
	Name    string    // of the new node
	Addrs   []string  // host:port of the peer ports of the members
	Expires time.Time // in whole seconds
	Secret  string    // 128 random bits, as 32 hexadecimal digits
}

// tokenSecretBytes is the length of a token's secret, before it is written in hexadecimal.
const tokenSecretBytes = 16

// NewToken returns a token with a random secret.
func NewToken(name string, addrs []string, expires time.Time) Token {
	secret := make([]byte, tokenSecretBytes)
	rand.Read(secret)
	return Token{name, addrs, time.Unix(expires.Unix(), 0).UTC(), hex.EncodeToString(secret)}
}

// Credential returns the credential of the token. Its ID is a hash of the secret, so that nobody
// can ask a node which names have a token.
func (t Token) Credential() Credential {
	sum := sha256.Sum256([]byte("parley token ID\x00" + t.Secret))
	return Credential{TokenID: hex.EncodeToString(sum[:8]), Secret: t.Secret}
}

// Text returns the token as one word that needs no quotes in a shell: the name, a dot, and in unpadded
// base64url
//
//	16 bytes: secret | u64 expiry in Unix seconds | addresses, separated by commas | u32 CRC-32 of name and all this
func (t Token) Text() string {
	b, _ := hex.DecodeString(t.Secret) // NewToken and ParseToken make only valid ones
	b = binary.BigEndian.AppendUint64(b, uint64(t.Expires.Unix()))
	b = append(b, strings.Join(t.Addrs, ",")...)
	b = binary.BigEndian.AppendUint32(b, tokenChecksum(t.Name, b))
	return t.Name + "." + base64.RawURLEncoding.EncodeToString(b)
}

func tokenChecksum(name string, b []byte) uint32 {
	return crc32.ChecksumIEEE(append([]byte(name), b...))
}

// ParseToken is the inverse of [Token.Text]. It notices a token that was cut short or mistyped.
func ParseToken(text string) (Token, error) {
	const addrsAt, checksumBytes = tokenSecretBytes + 8, 4
	name, encoded, _ := strings.Cut(strings.TrimSpace(text), ".")
	b, err := base64.RawURLEncoding.DecodeString(encoded)
	end := len(b) - checksumBytes
	if err != nil || CheckName(name) != nil || end <= addrsAt ||
		binary.BigEndian.Uint32(b[end:]) != tokenChecksum(name, b[:end]) {
		return Token{}, errors.New("this is not a join token, or a part of it is missing: " +
			"copy the whole line that 'parley init' or 'parley member add' has printed")
	}
	return Token{
		Name:    name,
		Addrs:   strings.Split(string(b[addrsAt:end]), ","),
		Expires: time.Unix(int64(binary.BigEndian.Uint64(b[tokenSecretBytes:])), 0).UTC(),
		Secret:  hex.EncodeToString(b[:tokenSecretBytes]),
	}, nil
}
