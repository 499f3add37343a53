package fsm

import (
	"crypto/sha256"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/access"
	"github.com/muster-hpc/muster/fsm/internal/admission"
	"github.com/muster-hpc/muster/fsm/internal/archive"
	"github.com/muster-hpc/muster/fsm/internal/audit"
	"github.com/muster-hpc/muster/fsm/internal/backups"
	"github.com/muster-hpc/muster/fsm/internal/blobs"
	"github.com/muster-hpc/muster/fsm/internal/clusterconfig"
	"github.com/muster-hpc/muster/fsm/internal/containers"
	"github.com/muster-hpc/muster/fsm/internal/gang"
	"github.com/muster-hpc/muster/fsm/internal/identity"
	"github.com/muster-hpc/muster/fsm/internal/ledger"
	"github.com/muster-hpc/muster/fsm/internal/notify"
	"github.com/muster-hpc/muster/fsm/internal/outputs"
	"github.com/muster-hpc/muster/fsm/internal/records"
	"github.com/muster-hpc/muster/fsm/internal/requests"
	"github.com/muster-hpc/muster/fsm/internal/reservations"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file keeps the exported names whose code is in the packages below internal/, where each is documented in full.

const (
	// MaxBatchJobs bounds a batch, so that releasing it holds up Apply for tens of milliseconds at most.
	MaxBatchJobs = archive.MaxBatchJobs
	// ReasonArchiveMoved refuses a command whose ArchiveLookup is out of date.
	ReasonArchiveMoved = archive.ReasonArchiveMoved
	// MaxBlobBytes is the size of the largest blob, and so of the largest script.
	MaxBlobBytes = blobs.MaxBlobBytes
	// MaxEnvironmentBytes is the size of the largest environment.
	MaxEnvironmentBytes = blobs.MaxEnvironmentBytes
	// MaxPieceBytes is the size of the largest piece of an upload: it fits into a log entry.
	MaxPieceBytes = blobs.MaxPieceBytes
	// MaxIdempotencyKeyBytes bounds a key.
	MaxIdempotencyKeyBytes = requests.MaxIdempotencyKeyBytes
	// MaxOutputsBytes is the size of all that a job publishes, as a JSON object.
	MaxOutputsBytes = outputs.MaxOutputsBytes
	// MaxInputs is the most jobs whose outputs one job is given, and MaxInputsBytes the most of them: the first ones by their ids.
	MaxInputs      = outputs.MaxInputs
	MaxInputsBytes = outputs.MaxInputsBytes
	// MaxRecallBytes bounds the encoded jobs and blobs of one RecallJobs, so that it fits into a log entry.
	MaxRecallBytes = archive.MaxRecallBytes
)

// IsOperator reports whether a principal may change what belongs to others: a controller, user 0, a user named in
// Settings.operator_uids, or one whose admin level says so.
func IsOperator(v *View, p *apiv1.Principal) bool { return access.IsOperator(v, p) }

// MayChangeJob reports whether a principal may cancel or change a job, which need not be in the state.
func MayChangeJob(v *View, p *apiv1.Principal, j *apiv1.Job) bool {
	return access.MayChangeJob(v, p, j)
}

// IsConsoleLink reports whether a token is a link to the web console.
func IsConsoleLink(token *apiv1.ServiceToken) bool { return access.IsConsoleLink(token) }

// IsConsoleLogin reports whether a token is a login of the web console.
func IsConsoleLogin(token *apiv1.ServiceToken) bool { return access.IsConsoleLogin(token) }

// HostRecord returns the registry's record for a name, or nil.
func HostRecord(v *View, name string) *apiv1.Host { return access.HostRecord(v, name) }

// SeesAllJobs reports whether no job is hidden from a caller: private_jobs is off, or the caller is an operator, a controller or an agent.
func SeesAllJobs(v *View, p *apiv1.Principal) bool { return access.SeesAllJobs(v, p) }

// MaySeeJob reports whether a caller may read a job's record.
func MaySeeJob(v *View, p *apiv1.Principal, job *apiv1.Job) bool { return access.MaySeeJob(v, p, job) }

// MaySeeJobsOf is MaySeeJob for the jobs of one user in one account.
func MaySeeJobsOf(v *View, p *apiv1.Principal, uid uint32, account string) bool {
	return access.MaySeeJobsOf(v, p, uid, account)
}

// CheckDependencyAccess refuses a dependency on a hidden job, which would reveal that job's outcome.
func CheckDependencyAccess(v *View, p *apiv1.Principal, dependencies []*apiv1.Dependency) *apiv1.ErrorDetail {
	return access.CheckDependencyAccess(v, p, dependencies)
}

// RoleOf returns the role in force for a principal.
func RoleOf(v *View, p *apiv1.Principal) apiv1.Role { return access.RoleOf(v, p) }

// RoleOfUser returns the role that the state gives a user.
func RoleOfUser(v *View, uid uint32, name string) apiv1.Role { return access.RoleOfUser(v, uid, name) }

// CoordinatedAccounts returns the accounts that name a user as a coordinator.
func CoordinatedAccounts(v *View, user string) []string { return access.CoordinatedAccounts(v, user) }

// Coordinates reports whether a principal acts as a coordinator of an account, or of one above it.
func Coordinates(v *View, p *apiv1.Principal, account string) bool {
	return access.Coordinates(v, p, account)
}

// IsInScope reports whether a principal's credential covers the jobs of an account.
func IsInScope(v *View, p *apiv1.Principal, account string) bool {
	return access.IsInScope(v, p, account)
}

// MayReadJobData reports whether a principal may read a job's script, environment, logs, outputs and checkpoints.
func MayReadJobData(v *View, p *apiv1.Principal, job *apiv1.Job) bool {
	return access.MayReadJobData(v, p, job)
}

// ServiceTokenID returns the id of the token whose text has this hash.
func ServiceTokenID(hash [sha256.Size]byte) string { return access.ServiceTokenID(hash) }

// ServiceToken returns the service token with this id, or nil.
func ServiceToken(v *View, id string) *apiv1.ServiceToken { return access.ServiceToken(v, id) }

// PrincipalOfToken returns the caller whom a service token authenticates.
func PrincipalOfToken(token *apiv1.ServiceToken) *apiv1.Principal {
	return access.PrincipalOfToken(token)
}

// StateOfToken says whether a token is accepted at a time.
func StateOfToken(v *View, token *apiv1.ServiceToken, now *timestamppb.Timestamp) apiv1.TokenState {
	return access.StateOfToken(v, token, now)
}

// HasLiveTokens reports whether a restore of this state would suspend a token.
func HasLiveTokens(v *View) bool { return access.HasLiveTokens(v) }

// CheckCredential refuses a caller whose service token or OIDC login is not accepted at a time.
func CheckCredential(v *View, p *apiv1.Principal, now *timestamppb.Timestamp) *apiv1.ErrorDetail {
	return access.CheckCredential(v, p, now)
}

// OidcRole returns the highest role of OIDC callers.
func OidcRole(settings *apiv1.OidcSettings) apiv1.Role { return access.OidcRole(settings) }

// RequiresTrust reports whether only trusted hosts authenticate operators and admins.
func RequiresTrust(v *View) bool { return access.RequiresTrust(v) }

// CheckOperatorHost refuses an operator or admin whom an untrusted host authenticated.
func CheckOperatorHost(v *View, p *apiv1.Principal) *apiv1.ErrorDetail {
	return access.CheckOperatorHost(v, p)
}

// CheckJobHost refuses a caller from an untrusted host if the caller or the job's owner is an operator or admin, unless the caller
// owns the job and the job is allocated on that host.
func CheckJobHost(v *View, p *apiv1.Principal, job *apiv1.Job) *apiv1.ErrorDetail {
	return access.CheckJobHost(v, p, job)
}

// CheckDeniedAccounts refuses a job that names a partition which denies an account above the job's own.
func CheckDeniedAccounts(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	return admission.CheckDeniedAccounts(v, spec, owner)
}

// Barred says why a job may not start in one of the several partitions that it names: its lists, or the time that its quality of service allows.
func Barred(v *View, job *apiv1.Job, partition string) *apiv1.ErrorDetail {
	return admission.Barred(v, job, partition)
}

// CheckReach makes the checks of a submission that servers make and Apply does not: a heterogeneous job has no spare nodes, and the
// time limit fits into the job's reservation.
func CheckReach(v *View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	return admission.CheckReach(v, spec)
}

// StartBlocker says which rule keeps a job from starting in a partition however long it waits; empty if none does.
func StartBlocker(v *View, job *apiv1.Job, partition string) string {
	return admission.StartBlocker(v, job, partition)
}

// AdmissionBlocker says which of the rules that are checked only at submission would refuse a job now; empty if none would.
func AdmissionBlocker(v *View, job *apiv1.Job, partition string) string {
	return admission.AdmissionBlocker(v, job, partition)
}

// OverLimit names a limit on total use that a running job counts against and that is exceeded; empty if there is none.
func OverLimit(v *View, job *apiv1.Job) string { return admission.OverLimit(v, job) }

// ValidateSpec says what is wrong with a specification whatever is free at the moment, or returns nil; and what its user should
// know although it is accepted.
func ValidateSpec(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) (*apiv1.ErrorDetail, []string) {
	refusal, warnings := admission.ValidateSpec(v, spec, owner)
	return standardRefusalAt(v.Level(), refusal), warnings
}

// ArchiveDelay returns how long after its end a job moves to the history stores.
func ArchiveDelay(v *View) time.Duration { return archive.ArchiveDelay(v) }

// HistoryRetention returns how long the history stores keep what has moved there.
func HistoryRetention(v *View) time.Duration { return archive.HistoryRetention(v) }

// MayLeaveState reports whether nothing that goes on needs a job's records.
func MayLeaveState(v *View, job *apiv1.Job) bool { return archive.MayLeaveState(v, job) }

// BatchRecord returns a job of the open batch; nil if the job has changed since the batch was opened.
func BatchRecord(v *View, id uint32) *logv1.ArchivedJob { return archive.BatchRecord(v, id) }

// BlobsOf returns the hash of each reference that a job holds to a blob.
func BlobsOf(record *logv1.ArchivedJob) []string { return archive.BlobsOf(record) }

// UpdatedIDs returns the ids of the jobs and arrays that a request names.
func UpdatedIDs(request *apiv1.UpdateJobRequest) []uint32 { return archive.UpdatedIDs(request) }

// MayBeArchived reports whether a history store may have records of a job or array that the state lacks.
func MayBeArchived(v *View, id uint32) bool { return archive.MayBeArchived(v, id) }

// RecentlyRecalled returns the ids of the jobs and arrays that no batch takes at a time.
func RecentlyRecalled(v *View, now time.Time) map[uint32]bool {
	return archive.RecentlyRecalled(v, now)
}

// DescribeCall returns the operation that records a call which no other command reflects. reason is empty if the call succeeded.
func DescribeCall(caller *apiv1.Principal, action string, request proto.Message, reason string) *logv1.RecordAudit {
	return audit.DescribeCall(caller, action, request, reason)
}

// CheckBackupKey refuses a key of the wrong form.
func CheckBackupKey(key *apiv1.BackupKey) *apiv1.ErrorDetail { return backups.CheckBackupKey(key) }

// CheckBackupChange refuses a malformed request.
func CheckBackupChange(request *apiv1.ChangeBackupsRequest) *apiv1.ErrorDetail {
	return backups.CheckBackupChange(request)
}

// CheckUploadShare refuses a piece that would begin an upload beyond the user's share.
func CheckUploadShare(v *View, uid uint32, piece *apiv1.PutBlobRequest) *apiv1.ErrorDetail {
	return blobs.CheckUploadShare(v, uid, piece)
}

// CheckPartitionLists refuses entries of the partitions' access lists that are certainly mistyped, and warns of entries that have no effect.
func CheckPartitionLists(v *View, c *apiv1.Configuration) (*apiv1.ErrorDetail, []string) {
	return clusterconfig.CheckPartitionLists(v, c)
}

// CheckReservationLists is CheckPartitionLists for a reservation.
func CheckReservationLists(v *View, r *apiv1.Reservation) (*apiv1.ErrorDetail, []string) {
	return clusterconfig.CheckReservationLists(v, r)
}

// RaiseWarnings says whose access changes if the feature level is raised to target.
func RaiseWarnings(v *View, target uint32) []string { return clusterconfig.RaiseWarnings(v, target) }

// AccountsChanged returns when accounts, users or qualities of service were changed last; nil if never.
func AccountsChanged(v *View) *apiv1.Revision { return clusterconfig.AccountsChanged(v) }

// CheckConfiguration says what is wrong with a configuration, or returns nil.
func CheckConfiguration(c *apiv1.Configuration) *apiv1.ErrorDetail {
	return clusterconfig.CheckConfiguration(c)
}

// ConfigurationHistory returns the latest changes of the configuration and the accounts; nil if none is recorded.
func ConfigurationHistory(v *View) *apiv1.ConfigurationHistory {
	return clusterconfig.ConfigurationHistory(v)
}

// DescribeChanges returns a line for each recorded change after a revision, and always at least one line.
func DescribeChanges(history *apiv1.ConfigurationHistory, since *apiv1.Revision) []string {
	return clusterconfig.DescribeChanges(history, since)
}

// FormatRevision writes a revision as INCARNATION.INDEX.ORDINAL.
func FormatRevision(r *apiv1.Revision) string { return clusterconfig.FormatRevision(r) }

// ParseRevision is the inverse of FormatRevision.
func ParseRevision(text string) (*apiv1.Revision, error) { return clusterconfig.ParseRevision(text) }

// CheckUnenforcedLimits warns of each account or QOS that has a limit while enforce_accounts is off.
func CheckUnenforcedLimits(settings *apiv1.Settings, accounts []*apiv1.Account, qos []*apiv1.Qos) []*apiv1.ErrorDetail {
	return clusterconfig.CheckUnenforcedLimits(settings, accounts, qos)
}

// CheckUnenforcedLimitsOf is CheckUnenforcedLimits for all accounts and QOS of a view.
func CheckUnenforcedLimitsOf(v *View) []*apiv1.ErrorDetail {
	return clusterconfig.CheckUnenforcedLimitsOf(v)
}

// NeedsContainers reports whether a component of a job, placed in a partition, needs nodes that can run containers.
func NeedsContainers(v *View, job *apiv1.Job, component uint32, partition string) bool {
	return containers.NeedsContainers(v, job, component, partition)
}

// FewSwitchesUntil is when a job stops waiting for few switches.
func FewSwitchesUntil(v *View, job *apiv1.Job, r *apiv1.ResourceRequest) time.Time {
	return gang.FewSwitchesUntil(v, job, r)
}

// ReportedCertificate returns what a daemon last reported, or nil.
func ReportedCertificate(v *View, name string, controller bool) *apiv1.HostCertificate {
	return identity.ReportedCertificate(v, name, controller)
}

// DaemonCertificates returns a record for each of the cluster's controllers, then for each agent, by name.
func DaemonCertificates(v *View) []*apiv1.HostCertificate { return identity.DaemonCertificates(v) }

// HasAgent reports whether the cluster knows an agent of this name: a node, a host that joined, or one that has reported.
func HasAgent(v *View, name string) bool { return identity.HasAgent(v, name) }

// RefuseConsoleLink returns the refusal of a link that is unknown, used or expired.
func RefuseConsoleLink() *apiv1.ErrorDetail { return identity.RefuseConsoleLink() }

// HostRemoved reports whether a host was removed and no host has joined under its name since.
func HostRemoved(v *View, name string) bool { return identity.HostRemoved(v, name) }

// Hosts yields the registry's records by name, followed by the controllers and nodes that have no record.
func Hosts(v *View) iter.Seq[*apiv1.Host] { return identity.Hosts(v) }

// CheckCertificate refuses a certificate of the cluster's CA if its host was removed. key identifies the certificate's public key
// as in apiv1.Host; a renewed certificate has the same key.
func CheckCertificate(v *View, name string, isController bool, key string) *apiv1.ErrorDetail {
	return identity.CheckCertificate(v, name, isController, key)
}

// CheckHostName refuses a name that no host can have.
func CheckHostName(name string) *apiv1.ErrorDetail { return identity.CheckHostName(name) }

// JoinTokenID returns the id of the token whose secret has this hash.
func JoinTokenID(secretHash [sha256.Size]byte) string { return identity.JoinTokenID(secretHash) }

// JoinToken returns the join token with this id, or nil.
func JoinToken(v *View, id string) *apiv1.JoinToken { return identity.JoinToken(v, id) }

// CheckJoinToken says why a token does not admit a host in a role at a time.
func CheckJoinToken(token *apiv1.JoinToken, role apiv1.HostRole, now *timestamppb.Timestamp) *apiv1.ErrorDetail {
	return identity.CheckJoinToken(token, role, now)
}

// IsLostEnrolment reports whether a certificate shows that a pool's machine enrolled in the history that the last restore lost.
func IsLostEnrolment(v *View, name, key string, issued time.Time) bool {
	return identity.IsLostEnrolment(v, name, key, issued)
}

// Rotation returns the last rotation of the CA, never nil.
func Rotation(v *View) *apiv1.CaRotation { return identity.Rotation(v) }

// IsRotating reports whether a rotation is in progress.
func IsRotating(r *apiv1.CaRotation) bool { return identity.IsRotating(r) }

// NewCASigns reports whether the rotation's new CA is the one that issues certificates.
func NewCASigns(r *apiv1.CaRotation) bool { return identity.NewCASigns(r) }

// TrustedCAs returns the certificates in DER that daemons must trust, the signing CA first.
func TrustedCAs(r *apiv1.CaRotation) [][]byte { return identity.TrustedCAs(r) }

// TrustsAnyOf reports whether one of some certificates in DER is among TrustedCAs.
func TrustsAnyOf(r *apiv1.CaRotation, cas [][]byte) bool { return identity.TrustsAnyOf(r, cas) }

// NewCAPin returns the pin of the rotation's new CA; empty if there is none.
func NewCAPin(r *apiv1.CaRotation) string { return identity.NewCAPin(r) }

// RotationLags returns those of some daemons that the rotation waits for.
func RotationLags(r *apiv1.CaRotation, daemons []*apiv1.HostCertificate) []*apiv1.RotationLag {
	return identity.RotationLags(r, daemons)
}

// MaySeeToken reports whether a caller may list a token.
func MaySeeToken(v *View, caller *apiv1.Principal, token *apiv1.ServiceToken) bool {
	return identity.MaySeeToken(v, caller, token)
}

// AttributedLedger returns a job's ledger with the origin of every entry that is not pruned.
func AttributedLedger(v *View, job *apiv1.Job) []*apiv1.Checkpoint {
	return ledger.AttributedLedger(v, job)
}

// WebhookKey returns the signing key in a webhook's secret, and whether the secret is well formed.
func WebhookKey(secret string) ([]byte, bool) { return notify.WebhookKey(secret) }

// CheckWebhook refuses malformed settings.
func CheckWebhook(w *apiv1.Webhook) *apiv1.ErrorDetail { return notify.CheckWebhook(w, level.Max) }

// MayManageWebhook reports whether a caller may list, replace and remove a webhook.
func MayManageWebhook(v *View, p *apiv1.Principal, record *logv1.WebhookRecord) bool {
	return notify.MayManageWebhook(v, p, record)
}

// CheckWebhookURL refuses a URL to which a caller may not make the controllers post.
func CheckWebhookURL(v *View, p *apiv1.Principal, url string) *apiv1.ErrorDetail {
	return notify.CheckWebhookURL(v, p, url)
}

// UnknownWebhook is the refusal for a name that no webhook has.
func UnknownWebhook(name string) *apiv1.ErrorDetail { return notify.UnknownWebhook(name) }

// MergeOutputs adds the members of a JSON object to those of another; null removes one.
func MergeOutputs(known, more []byte) ([]byte, *apiv1.ErrorDetail) {
	return outputs.MergeOutputs(known, more)
}

// CompareRevisions orders revisions: negative if a comes before b. nil is the lowest.
func CompareRevisions(a, b *apiv1.Revision) int { return records.CompareRevisions(a, b) }

// LastRestore returns the last restore of a cluster; nil if it was never restored.
func LastRestore(v *View) *logv1.Restore { return records.LastRestore(v) }

// OpenRestore returns the restore that waits for nodes to report; nil if there is none.
func OpenRestore(v *View) *logv1.Restore { return records.OpenRestore(v) }

// RecallSubmission returns the answer to a submission whose idempotency key the user has used before: the first job, or a refusal
// if the work differs.
func RecallSubmission(v *View, uid uint32, key *logv1.SubmissionKey) *apiv1.SubmitResult {
	return requests.RecallSubmission(v, uid, key)
}

// ChooseNodes chooses the nodes of a reservation that says how many it is to have: those that it has already and that work, then
// idle ones, and as few blocks as can be.
func ChooseNodes(v *View, r *apiv1.Reservation) ([]uint32, *apiv1.ErrorDetail) {
	return reservations.ChooseNodes(v, r)
}

// CheckReservation says why Apply would refuse to create or update a reservation with the nodes of ChooseNodes.
func CheckReservation(v *View, request *apiv1.ChangeReservationRequest, chosen []uint32) *apiv1.ErrorDetail {
	return reservations.Check(v, request, chosen)
}

// PreviewReservation returns the view that creating, updating or removing a reservation would lead to, or the refusal of Apply.
func PreviewReservation(v *View, request *apiv1.ChangeReservationRequest, chosen []uint32) (*View, *apiv1.ErrorDetail) {
	return reservations.Preview(v, request, chosen)
}

// ReservationShortages returns what reservations lack at a time in seconds since 1970, and the nodes that they claim as replacements.
func ReservationShortages(v *View, now int64) []reservations.Shortage {
	return reservations.Shortages(v, now)
}

// ReplacesNodes reports whether a reservation takes other nodes for failed ones.
func ReplacesNodes(r *apiv1.Reservation) bool { return reservations.ReplacesNodes(r) }

// IsInService reports whether a node works, or will once its pool has brought it up. n may be nil.
func IsInService(n *apiv1.Node) bool { return reservations.IsInService(n) }

// ReservationUsage reports by name how reservations were used in a period, up to now in seconds since 1970.
func ReservationUsage(v *View, period reserve.Span, now int64) []*apiv1.ReservationUsage {
	return reservations.Usage(v, period, now)
}

// ReservationRevision is that of a reservation, nil if there is none.
func ReservationRevision(v *View, name string) *apiv1.Revision {
	return reservations.ReservationRevision(v, name)
}

// StillThere returns the attempts on a reservation's nodes that may still run when its present or next time begins, by job: for
// maintenance they are told, and make way.
func StillThere(v *View, r *apiv1.Reservation) []*apiv1.Attempt { return reservations.StillThere(v, r) }

// LeavesRunning reports whether a reservation lets an attempt run on beyond its start because of IGNORE_JOBS.
func LeavesRunning(v *View, r *apiv1.Reservation, a *apiv1.Attempt) bool {
	return reservations.LeavesRunning(v, r, a)
}

// Trespasses reports whether an attempt has a node of a reservation that its own, if it runs in one, does not have too.
func Trespasses(v *View, a *apiv1.Attempt, r *apiv1.Reservation) bool {
	return reservations.Trespasses(v, a, r)
}

// MustFloat reports whether the start of a floating reservation has come too close, so that the next Tick moves it.
func MustFloat(r *apiv1.Reservation, now int64) bool { return reservations.MustFloat(r, now) }

// BookOf returns all reservations of a view.
func BookOf(v *View) *reserve.Book { return reservations.BookOf(v) }

// JobIn says who a job is for reservations.
func JobIn(v *View, j *apiv1.Job) reserve.Job { return reservations.JobIn(v, j) }

// WantedReservations returns the names of the reservations that a job asks for, in its order.
func WantedReservations(spec *apiv1.JobSpec) []string { return reservations.WantedReservations(spec) }
