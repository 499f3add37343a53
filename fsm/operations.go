package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/audit"
	"github.com/muster-hpc/muster/fsm/backups"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/internal/usergroups"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/reports"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/parts/services"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/parts/updates"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// operation says how one kind of command is checked, applied, audited and forwarded. The rules that the rows name are in
// operation_rules.go. The feature level of each operation is in level/level.go, because that package is used without this one.
type operation struct {
	apply handler
	// callers says who may ever ask for the operation. The handler checks who owns a job or node.
	callers func(*View, *logv1.Command) bool
	// host replaces the default check of the caller's host, which refuses operators on untrusted hosts.
	host commandCheck
	// role refuses users whom callers admits, but who must also be an admin or the job's owner. It may be nil.
	role commandCheck
	// audited replaces the default, which gives every command of a user an audit record.
	audited func(*logv1.Command) bool
	// forward says for whom a follower may pass the command to the leader. If it is nil, only the leader proposes it.
	forward forwardRule
}

// operations has a row for each field of the oneof Command.op.
var operations = map[protoreflect.Name]operation{
	// Users' commands on jobs. A job's own record shows those that are never audited.
	"submit_jobs":       {apply: method((*submit.Manager).SubmitJobs), callers: users, audited: never, forward: forUsers},
	"cancel_jobs":       {apply: method((*updates.Manager).CancelJobs), callers: allButNodes, host: checkedPerJob, audited: ifUserCancels, forward: forUsers},
	"update_jobs":       {apply: method((*updates.Manager).UpdateJobs), callers: allButNodes, host: checkedPerJob, audited: ifUserUpdates, forward: forUsers},
	"put_blob":          {apply: function(blobs.PutPiece), callers: allButNodes, host: checkedPerJob, audited: never, forward: forUsers},
	"create_step":       {apply: method((*launch.Manager).CreateStep), callers: allButNodes, host: checkedPerJob, role: ownerOfStep, audited: never, forward: forUsers},
	"publish_outputs":   {apply: method((*updates.Manager).PublishOutputs), callers: allButNodes, host: checkedPerJob, role: ownerOfOutputs, audited: never, forward: forUsers},
	"commit_checkpoint": {apply: method((*progress.Manager).CommitCheckpoint), callers: allButNodes, host: checkedPerJob, role: ownerOfCheckpoint, audited: never, forward: forUsers},
	"update_checkpoint": {apply: function(ledger.Update), callers: allButNodes, host: checkedPerJob, forward: forUsers},

	// The leader's decisions about jobs.
	"place":           {apply: method((*launch.Manager).Place), callers: controllers},
	"start_attempt":   {apply: method((*launch.Manager).StartAttempt), callers: controllers},
	"notice_attempt":  {apply: method((*launch.Manager).NoticeAttempt), callers: controllers},
	"end_attempt":     {apply: method((*launch.Manager).EndAttempt), callers: controllers},
	"release_nodes":   {apply: method((*devices.Manager).ReleaseNodes), callers: controllers},
	"change_spares":   {apply: method((*launch.Manager).ChangeSpares), callers: controllers},
	"replace_nodes":   {apply: method((*launch.Manager).ReplaceNodes), callers: controllers},
	"observe_attempt": {apply: method((*launch.Manager).ObserveAttempt), callers: controllers},
	"review_attempt":  {apply: method((*progress.Manager).ReviewAttempt), callers: controllers},
	"judge_attempt":   {apply: method((*progress.Manager).JudgeAttempt), callers: controllers},
	"review_roles":    {apply: method((*services.Manager).ReviewRoles), callers: controllers},
	"review_run":      {apply: method((*launch.Manager).ReviewRun), callers: controllers},
	"advise_saves":    {apply: method((*notices.Manager).AdviseSaves), callers: controllers},
	"start_step":      {apply: method((*launch.Manager).StartStep), callers: controllers},
	"end_step":        {apply: method((*launch.Manager).EndStep), callers: controllers},
	"explain_jobs":    {apply: method((*Machine).explainJobs), callers: controllers},

	"resolve_dependencies": {apply: method((*depend.Manager).ResolveDependencies), callers: controllers},

	// Nodes.
	"join_node":        {apply: method((*nodes.Manager).Join), callers: controllersAndJoiningNode, host: checkJoiningHost},
	"report_tasks":     {apply: method((*reports.Manager).ReportTasks), callers: controllersAndReportingNode, forward: forNodes},
	"report_health":    {apply: method((*nodes.Manager).ReportHealth), callers: controllersAndReportingNode, forward: forNodes},
	"assign_witnesses": {apply: method((*nodes.Manager).AssignWitnesses), callers: controllers},
	"suspect_node":     {apply: method((*nodes.Manager).SuspectNode), callers: controllers},
	"lose_node":        {apply: method((*nodes.Manager).LoseNode), callers: controllers},
	"fence_node":       {apply: method((*nodes.Manager).FenceNode), callers: operators},
	"update_nodes":     {apply: method((*nodes.Manager).UpdateNodes), callers: operatorsAndOwnNode, host: checkNodeUpdateHost, forward: forUsersAndNodes},
	"review_repair":    {apply: method((*nodes.Manager).ReviewRepair), callers: controllers},
	"administer_nodes": {apply: method((*nodes.Manager).AdministerNodes), callers: operatorsAndOwnNode, host: checkNodeUpdateHost, forward: forUsers},
	"change_power":     {apply: method((*power.Manager).Change), callers: powerChangers, forward: forUsers},

	// Configuration.
	"configure":          {apply: method((*Machine).configure), callers: operators, role: adminTo("change the configuration"), forward: forUsers},
	"change_accounts":    {apply: function(clusterconfig.ChangeAccounts), callers: coordinators, role: managerOfAccounts, forward: forUsers},
	"change_reservation": {apply: method((*Machine).changeReservation), callers: operators, forward: forUsers},
	"record_groups":      {apply: function(usergroups.Record), callers: controllers, audited: never, forward: forSender},
	"change_backups":     {apply: function(backups.Change), callers: operators, forward: forUsersAndSender},

	// Identities. Hosts and join tokens are audited also when a controller asks, as it does for a host that joins.
	"change_tokens":       {apply: function(identity.ChangeTokens), callers: users, forward: forUsers},
	"change_join_token":   {apply: function(identity.ChangeJoinToken), callers: operators, role: adminOfHosts, audited: always, forward: forAllButNodes},
	"change_hosts":        {apply: function(identity.ChangeHosts), callers: operators, role: adminOfHosts, audited: always, forward: forAllButNodes},
	"register_host":       {apply: function(identity.RegisterHost), callers: controllers, audited: always, forward: forAllButNodes},
	"change_certificates": {apply: function(identity.ChangeCertificates), callers: operators, forward: forUsersAndSender},

	// Notifications.
	"change_webhook":      {apply: function(notify.ChangeWebhook), callers: webhookManagers, forward: forUsers},
	"acknowledge_webhook": {apply: function(notify.AcknowledgeWebhook), callers: controllers},
	"announce_attention":  {apply: function(notify.AnnounceAttention), callers: controllers},
	"report_mail":         {apply: function(notify.ReportMail), callers: controllers},

	// History.
	"prune":         {apply: method((*Machine).prune), callers: controllers},
	"open_batch":    {apply: function(archive.OpenBatch), callers: controllers},
	"release_batch": {apply: function(archive.ReleaseBatch), callers: controllers},
	"recall_jobs":   {apply: function(archive.RecallJobs), callers: controllers, audited: never, forward: forSender},
	"record_audit":  {apply: function(audit.RecordCall), callers: controllers, forward: forSender},

	// The cluster.
	"bootstrap":       {apply: method((*Machine).bootstrap), callers: controllers, audited: ifNewIncarnation},
	"settle_restore":  {apply: method((*restore.Manager).Settle), callers: controllers},
	"announce_member": {apply: method((*Machine).announceMember), callers: controllers, forward: forOwnAnnouncement},
	"raise_level":     {apply: mayStop((*Machine).raiseLevel), callers: operators, role: adminTo("raise the feature level"), audited: always, forward: forUsersAndControllers},
	"tick":            {apply: method((*Machine).tick), callers: controllers},
}

// A handler applies the message in Command.op. An error stops the replica.
type handler func(*Machine, proto.Message) (*logv1.Result, error)

// method makes a handler of a method that cannot stop the replica. Its receiver is the Machine or one of its parts.
func method[R any, M proto.Message](apply func(R, M) *logv1.Result) handler {
	return func(m *Machine, message proto.Message) (*logv1.Result, error) {
		return apply(receiverIn[R](m), message.(M)), nil
	}
}

func receiverIn[R any](m *Machine) R {
	for _, candidate := range [...]any{m.submit, m.reports, m.launch, m.updates, m.nodes, m.progress, m.devices, m.power, m.restore, m.depend, m.services, m.notices, m} {
		if receiver, ok := candidate.(R); ok {
			return receiver
		}
	}
	panic(fmt.Sprintf("fsm: no part of the type %T applies operations", *new(R)))
}

// function makes a handler of a function that needs nothing of the Machine but the transaction.
func function[M proto.Message](apply func(txn.Tx, M) *logv1.Result) handler {
	return func(m *Machine, message proto.Message) (*logv1.Result, error) {
		return apply(m.store.Tx, message.(M)), nil
	}
}

// mayStop makes a handler of a method that can stop the replica.
func mayStop[M proto.Message](apply func(*Machine, M) (*logv1.Result, error)) handler {
	return func(m *Machine, message proto.Message) (*logv1.Result, error) { return apply(m, message.(M)) }
}

// call is a command's operation: its row, and the name and value of the field in Command.op.
type call struct {
	operation
	name    string
	message proto.Message
}

// callOf returns the zero call, which nobody may make, for a command without operation.
func callOf(cmd *logv1.Command) call {
	reflected := cmd.ProtoReflect()
	field := reflected.WhichOneof(reflected.Descriptor().Oneofs().ByName("op"))
	if field == nil {
		return call{}
	}
	return call{operations[field.Name()], string(field.Name()), reflected.Get(field).Message().Interface()}
}

// IsForwardable reports whether the controller sender may pass a command to the leader for the command's principal.
func IsForwardable(sender *apiv1.Principal, cmd *logv1.Command) bool {
	forward := callOf(cmd).forward
	return forward != nil && forward(sender, cmd)
}

// CheckRole refuses a command that an operator's rights do not cover: it needs an admin, or the job's owner. Servers call it at
// every feature level, Apply from level.Roles.
func CheckRole(v *View, cmd *logv1.Command) *apiv1.ErrorDetail { return callOf(cmd).checkRole(v, cmd) }

func (o operation) checkRole(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	if o.role == nil || !records.IsByUser(cmd) {
		return nil
	}
	return o.role(v, cmd)
}

func (o operation) checkHost(v *View, cmd *logv1.Command) *apiv1.ErrorDetail {
	if o.host == nil {
		return access.CheckOperatorHost(v, cmd.Principal)
	}
	return o.host(v, cmd)
}

func (o operation) isAudited(cmd *logv1.Command) bool {
	if o.audited == nil {
		return records.IsByUser(cmd)
	}
	return o.audited(cmd)
}
