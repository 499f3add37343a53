package identity

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// caKeyCheck is how often a controller asks the others for a CA's key that it lacks.
	caKeyCheck = 2 * time.Second
	// caKeyRetry is the pause after a key could not be stored, which needs an operator.
	caKeyRetry = 10 * time.Minute
)

// caKeyService is peerv1connect.CAKeyServiceHandler.
type caKeyService struct{ *Service }

// FetchCAKey gives the CA's key to a controller that is a member. During a rotation the new CA's key follows it.
func (s caKeyService) FetchCAKey(ctx context.Context, _ *peerv1.FetchCAKeyRequest) (*peerv1.FetchCAKeyResponse, error) {
	caller := rpc.PrincipalOf(ctx)
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	isMember := slices.ContainsFunc(s.core.Members(view), func(m *apiv1.Member) bool { return m.Name == caller.Name })
	if !isMember {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, rpc.Caller(caller),
			fmt.Sprintf("controller %s is not a member of the cluster, and only members get the CA's key", caller.Name))
	}
	if s.live == nil {
		return &peerv1.FetchCAKeyResponse{}, nil
	}
	keys, err := s.live.HeldKeys()
	if err != nil {
		return nil, err
	}
	if len(keys) > 0 {
		s.core.Log.Info("sending the CA's key to another controller", "to", caller.Name)
	}
	return &peerv1.FetchCAKeyResponse{KeyPem: keys}, nil
}

// LoadCA returns the CA with its key, which it fetches from another controller if this one lacks it. Do not keep the result: the CA
// can be rotated.
func (s *Service) LoadCA(ctx context.Context) (*pki.CA, error) {
	if s.live == nil {
		return nil, s.refuseWithoutCAKey()
	}
	if s.live.Signer() == nil {
		_ = s.live.Reload() // the key may have been copied here a moment ago; the renewer reports damaged files
		if err := s.collectCAKeys(ctx); err != nil {
			return nil, err
		}
	}
	if ca := s.live.Signer(); ca != nil {
		return ca, nil
	}
	return nil, s.refuseWithoutCAKey()
}

func (s *Service) refuseWithoutCAKey() error {
	return rpc.Refuse(connect.CodeFailedPrecondition, "CA_KEY_MISSING", "controller "+s.core.Self.GetName(), fmt.Sprintf(
		"controller %s lacks the CA's key, and no other controller that answers has it; "+
			"hand over ca-key.pem with `muster certs import-key FILE`, or change to a new CA with `muster certs rotate-ca`", s.core.Self.GetName()))
}

// keepCAKeys collects missing keys until ctx ends.
func (s *Service) keepCAKeys(ctx context.Context) {
	wait := caKeyCheck
	for wake.SleepOrWake(ctx, wait, s.certificateChanges.next()) {
		wait = caKeyCheck
		if err := errors.Join(s.collectCAKeys(ctx), s.live.TidyStaged(time.Now())); err != nil {
			s.core.Log.Warn("cannot store the CA's key: make the tls directory writable", "error", err)
			wait = caKeyRetry
		}
	}
}

// collectCAKeys asks the other controllers for the keys that this one lacks: that of the signing CA, and that of a rotation's new
// CA. Only a failure to store a key is an error.
func (s *Service) collectCAKeys(ctx context.Context) error {
	view := s.core.Replica.View()
	for _, member := range s.core.Members(view) {
		lacksSigner := s.live.Signer() == nil && !s.newCASigns(view)
		newCA := s.findMissingNewCA(view)
		if !lacksSigner && newCA == nil {
			return nil
		}
		if member.Id == s.core.Replica.ID() || member.ApiAddress == "" {
			continue
		}
		keys, err := s.fetchCAKeys(ctx, member.ApiAddress)
		if err != nil {
			s.core.Log.Debug("could not fetch the CA's key", "from", member.Name, "error", err)
			continue
		}
		if lacksSigner {
			err = s.adoptSigner(keys, member.Name)
		}
		if newCA != nil {
			err = errors.Join(err, s.stageNewCA(newCA, keys))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findMissingNewCA returns the new CA of a rotation if this controller needs its key and lacks it.
func (s *Service) findMissingNewCA(view *fsm.View) *x509.Certificate {
	rotation := identity.Rotation(view)
	if !identity.IsRotating(rotation) && !s.newCASigns(view) {
		return nil
	}
	cert, err := x509.ParseCertificate(rotation.NewCa)
	if err != nil || s.live.HeldCA(pki.PinOf(cert)) != nil {
		return nil
	}
	return cert
}

func (s *Service) fetchCAKeys(ctx context.Context, address string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	answer, err := peerv1connect.NewCAKeyServiceClient(s.core.Peers.Client.Peer(address)).FetchCAKey(ctx, &peerv1.FetchCAKeyRequest{})
	return answer.GetKeyPem(), err
}

// adoptSigner stores one of some keys as ca-key.pem, if it belongs to a trusted CA that may sign.
func (s *Service) adoptSigner(keys []byte, from string) error {
	rotation := identity.Rotation(s.core.Replica.View())
	for _, cert := range s.live.Trusted() {
		ca := pki.FindCA(cert, keys)
		tooEarly := bytes.Equal(cert.Raw, rotation.NewCa) && !identity.NewCASigns(rotation)
		if ca == nil || tooEarly {
			continue
		}
		key, err := ca.KeyPEM()
		if err != nil {
			return err
		}
		if _, err := s.live.SetSigner(key); err != nil {
			return err
		}
		s.core.Log.Info("received the CA's key", "from", from)
		return nil
	}
	return nil
}

func (s *Service) stageNewCA(cert *x509.Certificate, keys []byte) error {
	if ca := pki.FindCA(cert, keys); ca != nil {
		return s.live.Stage(ca)
	}
	return nil
}
