package identity

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// expiryNotice is how long ahead a certificate is reported that no controller can renew.
	expiryNotice = 90 * 24 * time.Hour
	// stalledRotation is how long a phase of a rotation may last before it is reported. It takes seconds if all hosts run.
	stalledRotation = 10 * time.Minute

	caKeyRemedy = "hand it over with `muster certs import-key FILE`, change to a new CA with `muster certs rotate-ca`, or replace the hosts' cert.pem"
)

// CertificateWarnings says what will expire without an admin's help.
func (s *Service) CertificateWarnings(view *fsm.View, now time.Time) []string {
	if s.live == nil {
		return nil
	}
	var warnings []string
	if s.anyControllerCanSign(view) {
		margin := min(pki.OverdueMargin(certificateLifetime(view)), expiryNotice)
		if hosts, first := s.findExpiring(view, now.Add(margin)); hosts != "" {
			warnings = append(warnings, fmt.Sprintf("the certificates of %s are overdue for renewal (earliest expiry %s): "+
				"start their daemons or see their logs, or remove the hosts", hosts, first.Format(time.RFC3339)))
		}
	} else if hosts, first := s.findExpiring(view, now.Add(expiryNotice)); hosts != "" {
		warnings = append(warnings, fmt.Sprintf("the certificates of %s expire (earliest %s) and no controller holds the CA's key to renew them: %s",
			hosts, first.Format(time.RFC3339), caKeyRemedy))
	}
	rotation := identity.Rotation(view)
	if identity.IsRotating(rotation) {
		if hasLostRotationKey(view) {
			warnings = append(warnings, "the rotation of the CA cannot finish, because the restored state lacks the new CA's key: "+
				"run `muster certs rotate-ca --abort`, and rotate again")
		} else if began := rotation.PhaseTime.AsTime(); now.Sub(began) > stalledRotation {
			warnings = append(warnings, "the rotation of the CA has waited since "+began.Format(time.RFC3339)+": `muster certs` names the hosts that lag")
		}
		return warnings
	}
	for _, ca := range s.trustedCAs(view) {
		if ca.NotAfter.Sub(now) < pki.CAExpiryNotice {
			warnings = append(warnings, fmt.Sprintf("the CA %q expires at %s, and all certificates with it: run `muster certs rotate-ca` before then",
				ca.Subject.CommonName, ca.NotAfter.Format(time.RFC3339)))
		}
	}
	return warnings
}

func (s *Service) anyControllerCanSign(view *fsm.View) bool {
	if s.signingCA(view) != nil {
		return true
	}
	trusted := pki.Pins(s.trustedCAs(view))
	isTrusted := func(pin string) bool { return slices.Contains(trusted, pin) }
	for member := range view.Members() {
		if slices.ContainsFunc(identity.ReportedCertificate(view, member.Name, true).GetKeyPins(), isTrusted) {
			return true
		}
	}
	return false
}

// findExpiring returns the hosts with a certificate that expires before a time, as a host list, and the earliest expiry.
// This controller's own certificate counts too.
func (s *Service) findExpiring(view *fsm.View, before time.Time) (hosts string, first time.Time) {
	var names []string
	first = before
	note := func(name string, expires time.Time) {
		names = append(names, name)
		if expires.Before(first) {
			first = expires
		}
	}
	if own := s.live.Current().Certificate.Leaf.NotAfter; own.Before(before) {
		note(s.core.Self.GetName(), own)
	}
	for entry := range view.Entries(state.EntryCertificate) {
		report := entry.GetHostCertificate()
		expires := report.ExpireTime.AsTime()
		isOff := pools.IsOff(view.NodeByName(report.Name)) // its next request brings a join token
		if expires.Before(before) && !isOff && identity.ReportedCertificate(view, report.Name, report.Controller) != nil {
			note(report.Name, expires)
		}
	}
	slices.SortFunc(names, notation.Compare)
	return notation.Fold(slices.Compact(names)), first
}

// hasLostRotationKey reports whether a rotation from before the last restore distributes a CA whose key no controller holds.
func hasLostRotationKey(view *fsm.View) bool {
	rotation := identity.Rotation(view)
	isRestored := records.LastRestore(view).GetTime().AsTime().After(rotation.PhaseTime.AsTime())
	if rotation.Phase != apiv1.RotationPhase_ROTATION_PHASE_DISTRIBUTING || !isRestored {
		return false
	}
	return !slices.ContainsFunc(identity.DaemonCertificates(view), func(daemon *apiv1.HostCertificate) bool {
		return slices.Contains(daemon.KeyPins, identity.NewCAPin(rotation))
	})
}
