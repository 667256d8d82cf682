package transport

import "github.com/parley-chat/parley/api/parley"

// Credentials returns the credentials of a client whose protocol has only a user and a password, such as
// SASL PLAIN or HTTP's Basic authentication. A token is accepted in place of the password.
func Credentials(user, secret string) parley.Credentials {
	if _, _, err := parley.ParseToken(parley.Secret(secret)); err == nil {
		return parley.Credentials{User: user, Token: parley.Secret(secret)}
	}
	return parley.Credentials{User: user, Password: parley.Secret(secret)}
}
