package adminapi

import (
	"time"

	"github.com/parley-chat/parley/cmd/parley/server/acme"
)

var (
	// GetCertificate describes the node's certificate for clients. It needs no majority.
	GetCertificate = newAction[None, CertificateStatus]("certificate-status")

	// GetChains collects the certificate chains that the nodes serve.
	GetChains = newAction[None, Chains]("certificate-pem")

	// UploadCertificate stores a certificate for all nodes.
	UploadCertificate = newAction[UploadRequest, Upload]("certificate-upload")

	// OrderCertificate makes the leader order a certificate at once, if one is due.
	OrderCertificate = newAction[None, None]("certificate-order")
)

// UploadRequest is the request of [UploadCertificate].
type UploadRequest struct {
	Chain      string `json:"chain" log:"secret"`       // PEM; secret because such a file often contains the key, too
	PrivateKey string `json:"private_key" log:"secret"` // PEM
}

// CertificateStatus is the result of [GetCertificate]: the certificate that the
// answering node shows to clients, and the state of the cluster's orders.
type CertificateStatus struct {
	Names      []string  `json:"names"`
	Issuer     string    `json:"issuer"`
	Expires    time.Time `json:"expires"`
	SelfSigned bool      `json:"self_signed"`
	acme.Status
}

// Chains is the result of [GetChains].
type Chains struct {
	PEM     string            `json:"pem"`               // the distinct chains that the nodes serve, without keys
	Missing map[string]string `json:"missing,omitempty"` // the nodes whose chain is not among them, with the reason
}

// Upload is the result of [UploadCertificate]. The cluster has stored the certificate,
// whatever the nodes serve.
type Upload struct {
	Serving    []string          `json:"serving"`               // the nodes that show it to clients
	NotServing map[string]string `json:"not_serving,omitempty"` // the others, with the reason
}
