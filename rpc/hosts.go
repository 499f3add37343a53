package rpc

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

const (
	// ReasonHostRemoved: the caller's certificate, or the one that signed the caller's token, is revoked.
	ReasonHostRemoved = "HOST_REMOVED"
	// ReasonHostNotTrusted: an operator or admin calls from a host that may not authenticate one.
	ReasonHostNotTrusted = "HOST_NOT_TRUSTED"
)

// Credential identifies the certificate behind a call: the connection's, or the one that signed the user's token.
type Credential struct {
	// Name and Role are those in the certificate.
	Name string
	Role Role
	// Key is the certificate's KeyFingerprint.
	Key string
	// NotBefore is the certificate's.
	NotBefore time.Time
}

// CredentialOf returns the credential for a certificate that has been verified.
func CredentialOf(cert *x509.Certificate) (Credential, error) {
	name, role, err := PeerOfCertificate(cert)
	if err != nil {
		return Credential{}, err
	}
	return Credential{Name: name, Role: role, Key: KeyFingerprint(cert), NotBefore: cert.NotBefore}, nil
}

// KeyFingerprint returns the SHA-256 of a certificate's public key in lower-case hexadecimal. It identifies a host across renewals.
func KeyFingerprint(cert *x509.Certificate) string {
	return FingerprintOf(cert.RawSubjectPublicKeyInfo)
}

// FingerprintOf is KeyFingerprint for a SubjectPublicKeyInfo in DER.
func FingerprintOf(publicKey []byte) string {
	sum := sha256.Sum256(publicKey)
	return hex.EncodeToString(sum[:])
}

// HostRules is what a Guard knows of the cluster's hosts. Errors are refusals.
type HostRules interface {
	// CheckCredential refuses a revoked certificate.
	CheckCredential(ctx context.Context, credential Credential) error
	// CheckOperatorHost refuses an operator or admin whom an untrusted host authenticated. Other principals pass.
	CheckOperatorHost(principal *apiv1.Principal) error
}

// revocableStream passes no message in either direction once the caller's certificate is revoked.
type revocableStream struct {
	connect.ServerStream
	check func() error
}

func (s revocableStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	return s.check()
}

func (s revocableStream) Send(message any) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.ServerStream.Send(message)
}

// checkCredential refuses a revoked certificate, and returns the stream that the handler must use.
func (g *Guard) checkCredential(ctx context.Context, spec connect.Spec, stream connect.ServerStream, credential Credential) (connect.ServerStream, error) {
	if g.Hosts == nil || credential.Name == "" {
		return stream, nil
	}
	check := func() error { return g.Hosts.CheckCredential(ctx, credential) }
	if err := check(); err != nil {
		return nil, g.wire(spec, err)
	}
	if spec.StreamType == connect.StreamTypeUnary {
		return stream, nil
	}
	return revocableStream{ServerStream: stream, check: check}, nil
}

// authorizeOnCurrentState denies a user an operator's call only after catching up, because a controller that has just
// restarted knows no operators yet, and clients do not retry a denial.
func (g *Guard) authorizeOnCurrentState(ctx context.Context, procedure string, p *apiv1.Principal) (operator bool, err error) {
	operator, err = g.authorizeCaller(procedure, p)
	if err == nil || g.CatchUp == nil {
		return operator, err
	}
	if lacksOnlyTheRole := authorize(procedure, p, true, true) == nil; !lacksOnlyTheRole {
		return false, err
	}
	if err := g.CatchUp(ctx); err != nil {
		return false, Local(err)
	}
	return g.authorizeCaller(procedure, p)
}

// authorizeCaller looks the call up in the authorisation table, and reports whether the caller has an operator's rights.
func (g *Guard) authorizeCaller(procedure string, principal *apiv1.Principal) (operator bool, err error) {
	if g.Hosts != nil {
		if untrusted := g.Hosts.CheckOperatorHost(principal); untrusted != nil {
			isAboutNodes := procedure == apiv1connect.ClusterServiceUpdateNodesProcedure || procedure == apiv1connect.NodeAdminServiceRebootNodesProcedure
			if isAboutNodes && principal.Uid == 0 {
				return false, authorize(procedure, principal, true, false) // Apply lets it change only its own node.
			}
			if table[procedure].Operator {
				return false, untrusted
			}
			return false, authorize(procedure, principal, false, false)
		}
	}
	var settings *apiv1.Settings
	if g.Settings != nil {
		settings = g.Settings()
	}
	admin := IsOperator(principal, settings)
	operator = admin || (g.Operator != nil && g.Operator(principal))
	return operator, authorize(procedure, principal, operator, admin)
}
