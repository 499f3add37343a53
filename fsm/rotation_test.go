package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/identity"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var oldPin, newPin = hashOf([]byte("old")), hashOf([]byte("new"))

// newRotationRig has controller c1 and nodes n1 and n2, which have all reported a certificate of the old CA.
func newRotationRig(t *testing.T) *rig {
	r := newRig(t)
	r.bootAt(MaxLevel)
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "1", Name: "c1", SupportedLevel: MaxLevel}})
	r.join("n1", 1, 0)
	r.join("n2", 1, 0)
	for _, name := range []string{"c1", "n1", "n2"} {
		r.reportCertificate(name, oldPin, []string{oldPin}, nil)
	}
	return r
}

func (r *rig) reportCertificate(name, issuer string, trusted, keys []string) {
	r.t.Helper()
	report := &apiv1.HostCertificate{Name: name, Controller: name[0] == 'c', Serial: issuer, IssuerPin: issuer, TrustedPins: trusted, KeyPins: keys}
	r.must(member, &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Report{Report: report}})
}

func startRotationOp(old, next string) *logv1.ChangeCertificates {
	start := &apiv1.CaRotation{OldCas: bytes.Fields([]byte(old)), NewCa: []byte(next)}
	return &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Start{Start: start}}
}

func finishPhaseOp(phase apiv1.RotationPhase) *logv1.ChangeCertificates {
	return &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_FinishPhase{FinishPhase: phase}}
}

func skipOp(names ...string) *logv1.ChangeCertificates {
	return &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Skip{Skip: &apiv1.SkipHostsRequest{Names: names}}}
}

func renewOp(names ...string) *logv1.ChangeCertificates {
	return &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Renew{Renew: &apiv1.RenewCertificatesRequest{Names: names}}}
}

var abortOp = &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Abort{Abort: &apiv1.AbortRotationRequest{}}}

func (r *rig) wantCertificateRefusal(who *apiv1.Principal, op proto.Message, reason, text string) {
	r.t.Helper()
	if refusal := r.do(who, op).Refusal; refusal.GetReason() != reason || !strings.Contains(refusal.GetSentence(), text) {
		r.t.Fatalf("got refusal %v, want %s with %q", refusal, reason, text)
	}
}

func (r *rig) wantTrustedCAs(want ...string) {
	r.t.Helper()
	var got []string
	for _, ca := range identity.TrustedCAs(identity.Rotation(r.check())) {
		got = append(got, string(ca))
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the trusted CAs are %v, want %v", got, want)
	}
}

func TestEachPhaseOfARotationWaitsForEveryDaemon(t *testing.T) {
	r := newRotationRig(t)
	both := []string{oldPin, newPin}
	r.must(root, startRotationOp("old", "new"))
	r.wantTrustedCAs("old", "new")
	r.wantCertificateRefusal(root, startRotationOp("old", "third"), "ROTATION_IN_PROGRESS", "")
	r.reportCertificate("c1", oldPin, both, []string{oldPin})
	r.wantCertificateRefusal(member, finishPhaseOp(distributing), "ROTATION_LAGS", "c1, which does not hold the new CA's key")
	r.reportCertificate("c1", oldPin, both, both)
	r.reportCertificate("n1", oldPin, both, nil)
	r.wantCertificateRefusal(member, finishPhaseOp(distributing), "ROTATION_LAGS", "n2, which does not trust")
	r.reportCertificate("n2", oldPin, both, nil)
	r.must(member, finishPhaseOp(distributing))
	r.wantTrustedCAs("new", "old")

	r.wantCertificateRefusal(member, finishPhaseOp(distributing), "ROTATION_CHANGED", "")
	r.wantCertificateRefusal(root, abortOp, "ROTATION_TOO_FAR", "")
	r.reportCertificate("c1", newPin, both, []string{newPin})
	r.reportCertificate("n1", newPin, both, nil)
	r.wantCertificateRefusal(member, finishPhaseOp(reissuing), "ROTATION_LAGS", "n2, which has no certificate from the new CA")
	r.reportCertificate("n2", newPin, both, nil)
	r.join("n3", 1, 0)
	r.wantCertificateRefusal(member, finishPhaseOp(reissuing), "ROTATION_LAGS", "n3, which has never reported")
	r.wantCertificateRefusal(root, skipOp("c1"), "CONTROLLER_NEEDED", "")
	r.wantCertificateRefusal(root, skipOp("n9"), "HOST_UNKNOWN", "")
	r.must(root, skipOp("n3"))
	r.must(member, finishPhaseOp(reissuing))
	r.wantTrustedCAs("new")

	r.wantCertificateRefusal(root, startRotationOp("new", "new"), "CA_IN_USE", "")
	r.must(root, startRotationOp("new old", "third")) // from a controller whose ca.pem lags
	r.wantTrustedCAs("new", "third")
	if skipped := identity.Rotation(r.check()).SkippedHosts; len(skipped) > 0 {
		t.Errorf("the next rotation skips %v too", skipped)
	}
	r.must(root, abortOp)
	r.wantTrustedCAs("new")
	r.must(root, startRotationOp("site", "fourth")) // the site has replaced all files itself
	r.wantTrustedCAs("site", "fourth")
}

func TestRotationWaitsForLoginHostsButNotForRemovedHosts(t *testing.T) {
	r := newRotationRig(t)
	r.reportCertificate("login", oldPin, []string{oldPin}, nil)
	r.must(root, startRotationOp("old", "new"))
	for _, name := range []string{"c1", "n1", "n2"} {
		r.reportCertificate(name, oldPin, []string{oldPin, newPin}, []string{newPin})
	}
	r.wantCertificateRefusal(member, finishPhaseOp(distributing), "ROTATION_LAGS", "login")
	remove := &apiv1.ChangeHostsRequest{Names: []string{"login"}, UnknownOk: true, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}
	r.must(root, &logv1.ChangeHosts{Request: remove})
	r.must(member, finishPhaseOp(distributing))
}

func TestRequestedRenewalLastsUntilAnotherCertificateIsReported(t *testing.T) {
	r := newRotationRig(t)
	requested := func(name string) bool { return identity.ReportedCertificate(r.check(), name, false).RenewalRequested }
	r.wantCertificateRefusal(root, renewOp("n1", "n9"), "HOST_UNKNOWN", "n9")
	if requested("n1") {
		t.Error("a refused request had an effect")
	}
	r.must(root, renewOp("n1"))
	r.reportCertificate("n1", oldPin, []string{oldPin, newPin}, nil)
	if !requested("n1") || requested("n2") {
		t.Error("want only n1 marked")
	}
	r.reportCertificate("n1", newPin, []string{newPin}, nil)
	if requested("n1") {
		t.Error("the mark outlasts the renewal")
	}
}

func TestOnlyAdminsChangeCertificatesAndOnlyControllersAdvance(t *testing.T) {
	r := newRotationRig(t)
	for _, op := range []*logv1.ChangeCertificates{startRotationOp("old", "new"), renewOp(), skipOp("n1"), abortOp} {
		r.wantCertificateRefusal(alice, op, "PERMISSION_DENIED", "")
		r.wantCertificateRefusal(agentOf("n1"), op, "PERMISSION_DENIED", "")
	}
	r.wantCertificateRefusal(root, finishPhaseOp(distributing), "PERMISSION_DENIED", "")
}

func TestCertificateLifetimeIsBounded(t *testing.T) {
	for seconds, valid := range map[uint32]bool{0: true, 9: false, 10: true, clusterconfig.MaxCertificateLifetimeS + 1: false} {
		configuration := testConfiguration()
		configuration.Settings.CertificateLifetimeS = seconds
		if refusal := clusterconfig.CheckConfiguration(configuration); (refusal == nil) != valid {
			t.Errorf("a lifetime of %d s: %v", seconds, refusal)
		}
	}
}
