package parley

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"hash/crc32"
	"strings"
)

// The text of a token is
//
//	"parley_" | base32 of: secret, 32 bytes | user's name | CRC32C, 4 bytes
//
// The base32 is in lower case without padding. The checksum covers the prefix, the
// secret and the name. An invitation code begins with "parleyinvite_". It has a secret
// of 16 bytes and no name.
//
// The prefixes let secret scanners find a leaked token. The checksum catches typos before
// anything is sent.
const (
	tokenPrefix  = "parley_"
	invitePrefix = "parleyinvite_"
	tokenSecret  = 32
	inviteSecret = 16
	maxTokenName = 64
)

var tokenText = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewToken generates a token. The user keeps the text, and [AddToken] takes the hash. The
// text cannot be derived from the hash.
func NewToken(user string) (Secret, Hash) {
	secret := make([]byte, tokenSecret, tokenSecret+len(user)+4)
	rand.Read(secret) //nolint:errcheck // it never fails
	return encodeToken(tokenPrefix, append(secret, user...)), sha256.Sum256(secret)
}

// ParseToken returns the user's name and the hash of the secret in a token. It does not
// check whether the token is valid.
func ParseToken(text Secret) (user string, h Hash, err error) {
	b, ok := decodeToken(tokenPrefix, text)
	if !ok || len(b) <= tokenSecret || len(b) > tokenSecret+maxTokenName {
		return "", Hash{}, Errorf(CodeUnauthenticated, "this is no token, or it has a typing error or is incomplete").
			WithReason(ReasonMalformedCredentials)
	}
	return string(b[tokenSecret:]), sha256.Sum256(b[:tokenSecret]), nil
}

// NewInvite generates an invitation code. The invitee gets the text, and [AddInvite] takes
// the hash.
func NewInvite() (Secret, Hash) {
	secret := make([]byte, inviteSecret, inviteSecret+4)
	rand.Read(secret) //nolint:errcheck // it never fails
	return encodeToken(invitePrefix, secret), sha256.Sum256(secret)
}

// ParseInvite returns the hash of the secret in an invitation code.
func ParseInvite(text Secret) (Hash, error) {
	b, ok := decodeToken(invitePrefix, text)
	if !ok || len(b) != inviteSecret {
		return Hash{}, Errorf(CodeInviteNeeded, "this is no invitation code, or it has a typing error or is incomplete")
	}
	return sha256.Sum256(b), nil
}

func encodeToken(prefix string, b []byte) Secret {
	b = binary.BigEndian.AppendUint32(b, tokenSum(prefix, b))
	return Secret(prefix + tokenText.EncodeToString(b))
}

func decodeToken(prefix string, text Secret) (b []byte, ok bool) {
	const longest = 1 << 8
	coded, ok := strings.CutPrefix(string(text), prefix)
	if !ok || len(coded) > longest || strings.ContainsAny(coded, "\r\n") { // the decoder would skip line breaks
		return nil, false
	}
	b, err := tokenText.DecodeString(coded)
	if err != nil || len(b) < 4 || tokenText.EncodeToString(b) != coded {
		return nil, false
	}
	n := len(b) - 4
	return b[:n], binary.BigEndian.Uint32(b[n:]) == tokenSum(prefix, b[:n])
}

func tokenSum(prefix string, b []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte(prefix), castagnoli), castagnoli, b)
}
