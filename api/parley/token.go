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
// of 16 bytes and no name. So has the code of a reset link, which begins with "parleyreset_".
//
// The prefixes let secret scanners find a leaked token. The checksum catches typos before
// anything is sent.
const (
	tokenPrefix  = "parley_"
	invitePrefix = "parleyinvite_"
	resetPrefix  = "parleyreset_"
	tokenSecret  = 32
	codeSecret   = 16
	maxTokenName = 64
)

var tokenText = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewToken generates a token. The user keeps the text, and [AddToken] takes the hash. The
// text cannot be derived from the hash.
func NewToken(user string) (Secret, Hash) {
	secret := make([]byte, tokenSecret, tokenSecret+len(user)+4)
	rand.Read(secret)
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
func NewInvite() (Secret, Hash) { return newCode(invitePrefix) }

// ParseInvite returns the hash of the secret in an invitation code, or in a link that ends with
// "#invite=" and the code.
func ParseInvite(text Secret) (Hash, error) {
	if _, code, isLink := strings.Cut(string(text), "#invite="); isLink {
		text = Secret(code)
	}
	h, ok := parseCode(invitePrefix, text)
	if !ok {
		return h, Errorf(CodeInviteNeeded, "this is no invitation code, or it has a typing error or is incomplete")
	}
	return h, nil
}

// NewReset generates the code of a reset link. The user gets the text, and [AddReset] takes the hash.
func NewReset() (Secret, Hash) { return newCode(resetPrefix) }

// ParseReset returns the hash of the secret in the code of a reset link. ok is false if it is malformed.
func ParseReset(text Secret) (h Hash, ok bool) { return parseCode(resetPrefix, text) }

func newCode(prefix string) (Secret, Hash) {
	secret := make([]byte, codeSecret, codeSecret+4)
	rand.Read(secret)
	return encodeToken(prefix, secret), sha256.Sum256(secret)
}

func parseCode(prefix string, text Secret) (Hash, bool) {
	b, ok := decodeToken(prefix, text)
	if !ok || len(b) != codeSecret {
		return Hash{}, false
	}
	return sha256.Sum256(b), true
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
