package identity

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A rotation of the CA has two phases, and each ends only when no daemon lags:
//
//	DISTRIBUTING  every daemon trusts the new CA, and every controller holds its key
//	REISSUING     every daemon has a certificate from the new CA
//
// So no daemon ever meets a certificate that it does not trust.
const (
	distributing = apiv1.RotationPhase_ROTATION_PHASE_DISTRIBUTING
	reissuing    = apiv1.RotationPhase_ROTATION_PHASE_REISSUING
	rotated      = apiv1.RotationPhase_ROTATION_PHASE_COMPLETE
	aborted      = apiv1.RotationPhase_ROTATION_PHASE_ABORTED
)

var rotationKey = state.EntryCA.Key("rotation")

// Rotation returns the last rotation of the CA, never nil.
func Rotation(v *state.View) *apiv1.CaRotation {
	if rotation := v.Entry(rotationKey).GetCaRotation(); rotation != nil {
		return rotation
	}
	return &apiv1.CaRotation{}
}

// IsRotating reports whether a rotation is in progress.
func IsRotating(r *apiv1.CaRotation) bool { return r.Phase == distributing || r.Phase == reissuing }

// NewCASigns reports whether the rotation's new CA is the one that issues certificates.
func NewCASigns(r *apiv1.CaRotation) bool { return r.Phase == reissuing || r.Phase == rotated }

// TrustedCAs returns the certificates in DER that daemons must trust, the signing CA first. It returns none if the CA
// was never rotated.
func TrustedCAs(r *apiv1.CaRotation) [][]byte {
	switch r.Phase {
	case distributing:
		return slices.Concat(r.OldCas, [][]byte{r.NewCa})
	case reissuing:
		return slices.Concat([][]byte{r.NewCa}, r.OldCas)
	case rotated:
		return [][]byte{r.NewCa}
	default:
		return r.OldCas
	}
}

// TrustsAnyOf reports whether one of some certificates in DER is among TrustedCAs.
func TrustsAnyOf(r *apiv1.CaRotation, cas [][]byte) bool {
	return slices.ContainsFunc(TrustedCAs(r), func(trusted []byte) bool { return containsCA(cas, trusted) })
}

func containsCA(cas [][]byte, wanted []byte) bool {
	return slices.ContainsFunc(cas, func(ca []byte) bool { return bytes.Equal(ca, wanted) })
}

// NewCAPin returns the pin of the rotation's new CA; empty if there is none.
func NewCAPin(r *apiv1.CaRotation) string {
	if len(r.NewCa) == 0 {
		return ""
	}
	hash := sha256.Sum256(r.NewCa)
	return hex.EncodeToString(hash[:])
}

// RotationLags returns those of some daemons that the rotation waits for. After the rotation it returns the daemons that
// still trust the CA that was dropped.
func RotationLags(r *apiv1.CaRotation, daemons []*apiv1.HostCertificate) []*apiv1.RotationLag {
	pin := NewCAPin(r)
	var lags []*apiv1.RotationLag
	for _, daemon := range daemons {
		if _, skipped := slices.BinarySearch(r.SkippedHosts, daemon.Name); skipped && !daemon.Controller {
			continue
		}
		if message := describeLag(r.Phase, pin, daemon); message != "" {
			lags = append(lags, &apiv1.RotationLag{Name: daemon.Name, Controller: daemon.Controller, Message: message})
		}
	}
	return lags
}

func describeLag(phase apiv1.RotationPhase, newPin string, daemon *apiv1.HostCertificate) string {
	trustsNew := slices.Contains(daemon.TrustedPins, newPin)
	inProgress := phase == distributing || phase == reissuing
	switch {
	case inProgress && daemon.Serial == "":
		return "has never reported a certificate (not running, or an older release)"
	case inProgress && !trustsNew:
		return "does not trust the new CA yet"
	case inProgress && daemon.Controller && !slices.Contains(daemon.KeyPins, newPin):
		return "does not hold the new CA's key yet"
	case phase == reissuing && daemon.IssuerPin != newPin:
		return "has no certificate from the new CA yet"
	case phase == rotated && len(daemon.TrustedPins) > 1:
		return "still trusts the old CA"
	case phase == aborted && trustsNew:
		return "still trusts the abandoned CA"
	}
	return ""
}

func putRotation(tx txn.Tx, r *apiv1.CaRotation) {
	tx.State.PutEntry(&logv1.Entry{Key: rotationKey, Revision: tx.Revision, Item: &logv1.Entry_CaRotation{CaRotation: r}})
}

func enterRotationPhase(tx txn.Tx, r *apiv1.CaRotation, phase apiv1.RotationPhase) {
	next := proto.CloneOf(r)
	next.Phase = phase
	next.PhaseTime = tx.Now()
	putRotation(tx, next)
}

func startRotation(tx txn.Tx, start *apiv1.CaRotation) *apiv1.ErrorDetail {
	last := Rotation(tx.View())
	if IsRotating(last) {
		return txn.Refuse("ROTATION_IN_PROGRESS", "CA", "a rotation of the CA is in progress; see `muster certs`")
	}
	old := start.GetOldCas()
	if TrustsAnyOf(last, old) {
		old = TrustedCAs(last) // the proposer may still list a CA that the last rotation retired
	}
	if len(old) == 0 || len(start.GetNewCa()) == 0 {
		return txn.Refuse("REQUEST_MALFORMED", "CA", "a rotation needs the old and the new CA")
	}
	if containsCA(old, start.NewCa) {
		return txn.Refuse("CA_IN_USE", "CA", "the cluster uses this CA already; to hand over its key, run `muster certs import-key`")
	}
	dropReportsOfRemovedHosts(tx)
	enterRotationPhase(tx, &apiv1.CaRotation{OldCas: old, NewCa: start.NewCa}, distributing)
	return nil
}

func dropReportsOfRemovedHosts(tx txn.Tx) {
	for _, entry := range slices.Collect(tx.State.Entries(state.EntryCertificate)) {
		if !isCurrentDaemon(tx.View(), entry.GetHostCertificate()) {
			tx.State.RemoveEntry(entry.Key)
		}
	}
}

func finishRotationPhase(tx txn.Tx, phase apiv1.RotationPhase) *apiv1.ErrorDetail {
	r := Rotation(tx.View())
	if !IsRotating(r) || r.Phase != phase {
		return txn.Refuse("ROTATION_CHANGED", "CA", "the rotation is not in that phase")
	}
	if lags := RotationLags(r, DaemonCertificates(tx.View())); len(lags) > 0 {
		return txn.Refuse("ROTATION_LAGS", "host "+lags[0].Name, "the rotation waits for %s, which %s", lags[0].Name, lags[0].Message)
	}
	if phase == distributing {
		enterRotationPhase(tx, r, reissuing)
	} else {
		enterRotationPhase(tx, r, rotated)
	}
	return nil
}

func skipInRotation(tx txn.Tx, names []string) *apiv1.ErrorDetail {
	v := tx.View()
	if !IsRotating(Rotation(v)) {
		return txn.Refuse("NO_ROTATION", "CA", "no rotation of the CA is in progress; start one with `muster certs rotate-ca`")
	}
	for _, name := range names {
		if HasAgent(v, name) {
			continue
		}
		if records.IsControllerName(v, name) {
			return txn.Refuse("CONTROLLER_NEEDED", "controller "+name,
				"a rotation cannot skip controller %s: start it, or remove it with `muster cluster members remove %s`", name, name)
		}
		return txn.Refuse("HOST_UNKNOWN", "host "+name, "there is no host named %s; see `muster certs`", name)
	}
	r := proto.CloneOf(Rotation(v))
	r.SkippedHosts = append(r.SkippedHosts, names...)
	slices.Sort(r.SkippedHosts)
	r.SkippedHosts = slices.Compact(r.SkippedHosts)
	putRotation(tx, r)
	return nil
}

func abortRotation(tx txn.Tx) *apiv1.ErrorDetail {
	r := Rotation(tx.View())
	switch r.Phase {
	case distributing:
		enterRotationPhase(tx, r, aborted)
		return nil
	case reissuing:
		return txn.Refuse("ROTATION_TOO_FAR", "CA", "the new CA signs already, so the rotation cannot be aborted: let it finish, then rotate again")
	default:
		return txn.Refuse("NO_ROTATION", "CA", "no rotation of the CA is in progress")
	}
}
