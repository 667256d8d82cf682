package openid

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/parley-chat/parley/api/parley"
)

const (
	maxResponse  = 1 << 20 // bytes of the body of a provider's answer
	maxErrorText = 300     // characters of an error that may quote a provider
)

// errAccessTokenRefused is the status 401 from the UserInfo endpoint. It is not an outage.
var errAccessTokenRefused = errors.New("the UserInfo endpoint refuses the access token")

// transport keeps no connections: logins are rare, and an idle one would need an owner that closes it.
var transport = &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}

// requests is the [http.RoundTripper] for one step of a login. It adds what go-oidc lacks: limits for
// time and size, and a way to tell an outage from a forgery. If go-oidc cannot fetch the provider's keys,
// its error is a bare text that begins like the one for a wrong signature.
type requests struct {
	ctx    context.Context       // ends all requests, also those that go-oidc makes in the background
	outage atomic.Pointer[error] // why a request got no answer from a working provider; nil if all did
}

// context returns a context with which go-oidc and oauth2 send their requests through r.
func (r *requests) context() context.Context {
	return oidc.ClientContext(r.ctx, &http.Client{Transport: r})
}

// RoundTrip implements [http.RoundTripper].
func (r *requests) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := fetch(request.WithContext(r.ctx))
	if err != nil && !errors.Is(err, errAccessTokenRefused) {
		r.outage.Store(new(fmt.Errorf("%s %s: %w", request.Method, request.URL.Redacted(), err)))
	}
	return response, err
}

// fetch returns a response whose body is in memory, or an error unless it is that of a working provider.
// So no redirect is followed, which could take the client's secret to another host.
func fetch(request *http.Request) (*http.Response, error) {
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponse+1))
	response.Body.Close()
	response.Body = io.NopCloser(bytes.NewReader(body))
	status := response.StatusCode
	switch {
	case err != nil:
		return nil, err
	case len(body) > maxResponse:
		return nil, fmt.Errorf("the answer has more than %d bytes", maxResponse)
	case request.Method == http.MethodPost && (status == http.StatusBadRequest || status == http.StatusUnauthorized),
		request.Method == http.MethodPost && status == http.StatusForbidden && json.Valid(body):
		return response, nil // the token endpoint refuses the code or the client
	case status == http.StatusUnauthorized && request.Header.Get("Authorization") != "":
		return nil, errAccessTokenRefused // no other GET request has credentials
	case status != http.StatusOK:
		return nil, fmt.Errorf("status %d", status)
	case !json.Valid(body) && !strings.HasPrefix(response.Header.Get("Content-Type"), "application/jwt"):
		return nil, fmt.Errorf("the answer is not JSON, but %.40q", response.Header.Get("Content-Type"))
	}
	return response, nil
}

// explain returns the error of a step that has failed with err. It wraps [ErrUnavailable] after an outage,
// [ErrBadClient] for a [clientError], and else kind. Its text is short, and lacks secret.
func (r *requests) explain(err, kind error, secret parley.Secret) error {
	if outage := r.outage.Load(); outage != nil {
		kind, err = ErrUnavailable, *outage
	} else if r.ctx.Err() != nil {
		kind, err = ErrUnavailable, context.Cause(r.ctx)
	} else if errors.As(err, new(clientError)) {
		kind = ErrBadClient
	}
	text := err.Error()
	if secret != "" {
		text = strings.ReplaceAll(text, string(secret), fmt.Sprint(secret))
	}
	return fmt.Errorf("%w: %.*s", kind, maxErrorText, text)
}
