package server

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/server/acme"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/pause"
)

func (v *server) certificateStatus(_ context.Context, _ adminapi.None) (adminapi.CertificateStatus, error) {
	if v.clientCert == nil {
		return adminapi.CertificateStatus{}, parley.Errorf(parley.CodeBadRequest,
			"this node has no certificate for clients, because it runs with --client-plaintext")
	}
	leaf := v.clientCert.Leaf()
	return adminapi.CertificateStatus{
		Names: certs.Names(leaf), Issuer: leaf.Issuer.String(), Expires: leaf.NotAfter, SelfSigned: certs.IsSelfSigned(leaf),
		Status: acme.StatusOf(v.acmeConfig()),
	}, nil
}

func (v *server) certificateChains(ctx context.Context, _ adminapi.None) (adminapi.Chains, error) {
	var chains [][]byte
	missing := make(map[string]string)
	for name, r := range v.collectReports(ctx, reportRequest{}) {
		if len(r.Chain) == 0 {
			missing[name] = r.Problem
		}
		chains = append(chains, r.Chain)
	}
	if len(chains) == 0 {
		return adminapi.Chains{}, parley.Errorf(parley.CodeNoQuorum, "this node is not in a cluster yet: its log says what it waits for")
	}
	slices.SortFunc(chains, bytes.Compare)
	return adminapi.Chains{PEM: string(bytes.Join(slices.CompactFunc(chains, bytes.Equal), nil)), Missing: missing}, nil
}

// requestOrder makes the leader forget its waits and the refused names. It orders only if something is due.
func (v *server) requestOrder(ctx context.Context, _ adminapi.None) (adminapi.None, error) {
	if !v.settings.orders() {
		return adminapi.None{}, parley.Errorf(parley.CodeBadRequest,
			"this node orders no certificate: that needs --domain, and none of --acme none, --client-cert and --client-plaintext")
	}
	return adminapi.None{}, v.changeCertificate(ctx, certificateChange{})
}

func (v *server) uploadCertificate(ctx context.Context, req adminapi.UploadRequest) (adminapi.Upload, error) {
	if err := v.catchUp(ctx); err != nil { // the check needs the current nodes
		return adminapi.Upload{}, err
	}
	cert, err := acme.CheckUpload(v.acmeConfig(), []byte(req.Chain), []byte(req.PrivateKey))
	if err != nil {
		return adminapi.Upload{}, parley.Errorf(parley.CodeBadRequest, "%v", err)
	}
	if err := v.changeCertificate(ctx, certificateChange{&cert}); err != nil {
		return adminapi.Upload{}, err
	}
	result := adminapi.Upload{Serving: []string{}, NotServing: make(map[string]string)}
	reports := v.collectReports(ctx, reportRequest{Await: v.node.Certificates().Current.Index})
	for _, name := range slices.Sorted(maps.Keys(reports)) {
		switch r := reports[name]; {
		case r.Problem != "":
			result.NotServing[name] = r.Problem
		case !bytes.Equal(r.Chain, cert.Chain):
			result.NotServing[name] = "it serves another one: 'parley status' shows whether it is behind"
		default:
			result.Serving = append(result.Serving, name)
		}
	}
	return result, nil
}

// changeCertificate has the leader commit a change, and waits until this node has applied it.
func (v *server) changeCertificate(ctx context.Context, c certificateChange) error {
	err := retryDuringElection(ctx, func() error {
		leader, _ := v.node.Leadership()
		if leader.ID == "" {
			return parley.Errorf(parley.CodeNoQuorum, "there is no leader: see 'parley status'")
		}
		return v.callNode(ctx, leader.ID, callCertificateChange, c, new(struct{})) // harmless if it is done twice
	})
	if err != nil {
		return err
	}
	return v.catchUp(ctx)
}

func (v *server) catchUp(ctx context.Context) error {
	return retryDuringElection(ctx, func() error { return v.node.CatchUp(ctx) })
}

// retryDuringElection calls f again while it fails for want of a leader, for a third of adminapi.Timeout.
func retryDuringElection(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, adminapi.Timeout/3)
	defer cancel()
	for {
		err := f()
		if code := parley.CodeOf(err); code != parley.CodeNotLeader && code != parley.CodeNoQuorum || !pause.For(ctx, certificatePoll) {
			return err
		}
	}
}
