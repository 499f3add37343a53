package identity

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func certificateKey(name string, controller bool) string {
	if controller {
		return state.EntryCertificate.Key("controller/" + name)
	}
	return state.EntryCertificate.Key("agent/" + name)
}

// ReportedCertificate returns what a daemon last reported, or nil. A report from a host that was removed since does not count.
func ReportedCertificate(v *state.View, name string, controller bool) *apiv1.HostCertificate {
	report := v.Entry(certificateKey(name, controller)).GetHostCertificate()
	if report == nil || !isCurrentDaemon(v, report) {
		return nil
	}
	return report
}

func isCurrentDaemon(v *state.View, report *apiv1.HostCertificate) bool {
	if CheckCertificate(v, report.Name, report.Controller, report.Key) != nil {
		return false
	}
	return !report.Controller || records.IsControllerName(v, report.Name)
}

// DaemonCertificates returns a record for each of the cluster's controllers, then for each agent, by name. The record of a
// daemon that has not reported has no serial number.
func DaemonCertificates(v *state.View) []*apiv1.HostCertificate {
	var records []*apiv1.HostCertificate
	add := func(names []string, controller bool) {
		slices.SortFunc(names, func(a, b string) int { return cmp.Or(notation.Compare(a, b), cmp.Compare(a, b)) })
		for _, name := range slices.Compact(names) {
			silent := &apiv1.HostCertificate{Name: name, Controller: controller}
			records = append(records, cmp.Or(ReportedCertificate(v, name, controller), silent))
		}
	}
	var controllers []string
	for member := range v.Members() {
		controllers = append(controllers, member.Name)
	}
	add(controllers, true)
	add(agentNames(v), false)
	return records
}

// agentNames may name an agent more than once. It leaves out the nodes that their pools have switched off.
func agentNames(v *state.View) []string {
	var names []string
	for host := range Hosts(v) {
		if HasAgent(v, host.Name) {
			names = append(names, host.Name)
		}
	}
	for entry := range v.Entries(state.EntryCertificate) {
		if report := entry.GetHostCertificate(); !report.Controller && isCurrentDaemon(v, report) {
			names = append(names, report.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return pools.IsOff(v.NodeByName(name)) })
}

// HasAgent reports whether the cluster knows an agent of this name: a node, a host that joined, or one that has reported.
func HasAgent(v *state.View, name string) bool {
	if HostRemoved(v, name) {
		return false
	}
	joined := access.HostRecord(v, name).GetAgentKey() != ""
	return joined || v.NodeByName(name) != nil || ReportedCertificate(v, name, false) != nil
}

// ChangeCertificates records a daemon's certificate, requests renewals, or advances a rotation of the CA.
func ChangeCertificates(tx txn.Tx, c *logv1.ChangeCertificates) *logv1.Result {
	if refusal := checkCertificateRights(tx.View(), tx.Caller(), c); refusal != nil {
		return txn.Refused(refusal)
	}
	var refusal *apiv1.ErrorDetail
	switch change := c.GetChange().(type) {
	case *logv1.ChangeCertificates_Report:
		refusal = recordCertificate(tx, change.Report)
	case *logv1.ChangeCertificates_Renew:
		refusal = requestRenewals(tx, change.Renew.GetNames())
	case *logv1.ChangeCertificates_Start:
		refusal = startRotation(tx, change.Start)
	case *logv1.ChangeCertificates_FinishPhase:
		refusal = finishRotationPhase(tx, change.FinishPhase)
	case *logv1.ChangeCertificates_Skip:
		refusal = skipInRotation(tx, change.Skip.GetNames())
	case *logv1.ChangeCertificates_Abort:
		refusal = abortRotation(tx)
	default:
		refusal = txn.Refuse("REQUEST_MALFORMED", "certificates", "the request specifies no change to the certificates")
	}
	return &logv1.Result{Refusal: refusal}
}

func checkCertificateRights(v *state.View, p *apiv1.Principal, c *logv1.ChangeCertificates) *apiv1.ErrorDetail {
	switch c.GetChange().(type) {
	case *logv1.ChangeCertificates_Report, *logv1.ChangeCertificates_FinishPhase:
		if p.GetKind() != apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER {
			return txn.Refuse("PERMISSION_DENIED", "user "+p.GetName(), "only a controller may record certificates or advance a rotation")
		}
		return nil
	default:
		return access.RequireAdmin(v, p, "renew certificates or rotate the CA")
	}
}

func recordCertificate(tx txn.Tx, report *apiv1.HostCertificate) *apiv1.ErrorDetail {
	if report.GetName() == "" || report.GetSerial() == "" {
		return txn.Refuse("REQUEST_MALFORMED", "certificates", "a certificate report needs a name and a serial number")
	}
	previous := tx.State.Entry(certificateKey(report.Name, report.Controller)).GetHostCertificate()
	record := proto.CloneOf(report)
	record.RenewalRequested = previous.GetRenewalRequested() && previous.Serial == record.Serial
	putCertificate(tx, record)
	return nil
}

func putCertificate(tx txn.Tx, record *apiv1.HostCertificate) {
	tx.State.PutEntry(&logv1.Entry{
		Key:      certificateKey(record.Name, record.Controller),
		Revision: tx.Revision,
		Item:     &logv1.Entry_HostCertificate{HostCertificate: record},
	})
}

// requestRenewals marks both daemons of the named hosts, or of all hosts.
func requestRenewals(tx txn.Tx, names []string) *apiv1.ErrorDetail {
	v := tx.View()
	var records []*apiv1.HostCertificate
	if len(names) == 0 {
		records = DaemonCertificates(v)
	}
	for _, name := range names {
		agent := ReportedCertificate(v, name, false)
		controller := ReportedCertificate(v, name, true)
		if agent == nil && controller == nil {
			return txn.Refuse("HOST_UNKNOWN", "host "+name, "no host named %s has reported a certificate; see `muster certs`", name)
		}
		records = append(records, agent, controller)
	}
	for _, record := range records {
		if record.GetSerial() != "" {
			marked := proto.CloneOf(record)
			marked.RenewalRequested = true
			putCertificate(tx, marked)
		}
	}
	// Controllers watch the rotation's entry to wake the daemons' polls.
	putRotation(tx, Rotation(v))
	return nil
}
