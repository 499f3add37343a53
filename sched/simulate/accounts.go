package simulate

import (
	"cmp"
	"fmt"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

func userOf(t *trace.Job) string { return fmt.Sprintf("user%d", t.User) }

// accountOf is the account that a job names, or one for its group.
func accountOf(t *trace.Job) string {
	return cmp.Or(strings.ToLower(t.Spec.GetAccount()), fmt.Sprintf("group%d", t.Group))
}

// enrol makes the accounts and users of the trace, all with equal shares.
func (w *world) enrol() {
	request, accounts, members := &apiv1.ChangeAccountsRequest{}, map[string]*apiv1.Account{}, map[[2]string]bool{}
	for i := range w.cfg.Workload.Jobs {
		t := &w.cfg.Workload.Jobs[i]
		name, user := accountOf(t), userOf(t)
		if accounts[name] == nil {
			accounts[name] = &apiv1.Account{Name: name}
			request.Accounts = append(request.Accounts, accounts[name])
		}
		if key := [2]string{name, user}; !members[key] {
			members[key], accounts[name].Users = true, append(accounts[name].Users, &apiv1.Membership{User: user})
		}
	}
	root := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}
	w.propose(root, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: request}}}, func(r *logv1.Result) {
		if r.Refusal != nil {
			w.fail(fmt.Errorf("the accounts of the trace are refused: %s", r.Refusal.Sentence))
		}
	})
}

// charge has what runs charged as often as a leader does.
func (w *world) charge() {
	cmd, again := w.leader.Charge()
	w.propose(member, cmd, func(*logv1.Result) {})
	w.meanwhile(again, w.charge)
}
