package identity

import (
	"context"
	"crypto/x509"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// certificateCheck is how often a controller looks for changes that concern certificates. Watching every change of the
// state instead would cost more under load, and a rotation is not urgent.
const certificateCheck = 250 * time.Millisecond

// isManaged reports whether the state says which CAs are trusted. Until the first rotation each host's ca.pem does, and
// again once a site has replaced the files wholly, as it must after the CA has expired.
func (s *Service) isManaged(view *fsm.View) bool {
	rotation := identity.Rotation(view)
	return identity.IsRotating(rotation) || identity.TrustsAnyOf(rotation, encodeDER(s.live.Trusted()))
}

func encodeDER(cas []*x509.Certificate) [][]byte {
	var encoded [][]byte
	for _, ca := range cas {
		encoded = append(encoded, ca.Raw)
	}
	return encoded
}

// newCASigns reports whether the last rotation's CA is the one that issues certificates.
func (s *Service) newCASigns(view *fsm.View) bool {
	return identity.NewCASigns(identity.Rotation(view)) && s.isManaged(view)
}

// trustedCAs returns the CAs that the cluster trusts, the signing one first.
func (s *Service) trustedCAs(view *fsm.View) []*x509.Certificate {
	if !s.isManaged(view) {
		return s.live.Trusted()
	}
	var cas []*x509.Certificate
	for _, der := range identity.TrustedCAs(identity.Rotation(view)) {
		if ca, err := x509.ParseCertificate(der); err == nil { // a controller parsed it before it was stored
			cas = append(cas, ca)
		}
	}
	return cas
}

// signingCA returns the CA that issues certificates, or nil if this controller lacks its key.
func (s *Service) signingCA(view *fsm.View) *pki.CA {
	if s.newCASigns(view) {
		return s.live.HeldCA(pki.PinOf(s.trustedCAs(view)[0]))
	}
	return s.live.Signer()
}

// broadcast wakes all who wait for the next event. The zero value is ready for use.
type broadcast struct {
	mu      sync.Mutex
	waiting chan struct{}
}

func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting == nil {
		b.waiting = make(chan struct{})
	}
	return b.waiting
}

func (b *broadcast) wake() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting != nil {
		close(b.waiting)
		b.waiting = nil
	}
}

// certificateInputs is what the answers to all daemons' polls depend on.
type certificateInputs struct {
	rotation state.Rev
	level    uint32
	lifetime uint32
	signer   pki.Pin
}

func (s *Service) readCertificateInputs(view *fsm.View) certificateInputs {
	inputs := certificateInputs{
		rotation: view.EntriesChanged(state.EntryCA),
		level:    view.Level(),
		lifetime: view.Settings().GetCertificateLifetimeS(),
	}
	if signer := s.signingCA(view); signer != nil {
		inputs.signer = signer.Pin()
	}
	return inputs
}

// Run lasts until ctx ends. It wakes the daemons' polls, collects CA keys, and on the leader advances a
// rotation. It keeps nothing that a new leader would lack.
func (s *Service) Run(ctx context.Context) {
	if s.live == nil {
		return
	}
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { wake.Supervise(ctx, "CA keys", s.keepCAKeys) })
	group.Go(func() { wake.Supervise(ctx, "certificates", s.watchCertificateInputs) })
	wake.Supervise(ctx, "CA rotation", func(ctx context.Context) {
		for wake.Sleep(ctx, certificateCheck) {
			s.advanceRotation(ctx)
		}
	})
}

func (s *Service) watchCertificateInputs(ctx context.Context) {
	var seen certificateInputs
	for wake.Sleep(ctx, certificateCheck) {
		if inputs := s.readCertificateInputs(s.core.Replica.View()); inputs != seen {
			seen = inputs
			s.certificateChanges.wake()
		}
	}
}

func (s *Service) advanceRotation(ctx context.Context) {
	view := s.core.Replica.View()
	rotation := identity.Rotation(view)
	if !s.core.Replica.Leader().IsSelf || !identity.IsRotating(rotation) {
		return
	}
	if len(identity.RotationLags(rotation, identity.DaemonCertificates(view))) > 0 {
		return
	}
	finish := &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_FinishPhase{FinishPhase: rotation.Phase}}
	if err := s.proposeAsController(ctx, finish); err != nil {
		s.core.Log.Debug("the rotation of the CA did not advance", "error", err)
		return
	}
	s.core.Log.Info("a phase of the CA's rotation is complete", "phase", rotation.Phase, "pin", identity.NewCAPin(rotation))
}
