package level

// The feature level at which each change of behaviour begins. Code compares the state's level with one of these names, never with
// a number. They are untyped so that they also fit the exported constants of other packages.

// Level 2.
const (
	// Launch gives steps their own devices, dates their end by the nodes' clocks, records exits by rank, and charges a failed
	// preparation to the node. Nodes report health findings.
	Launch = 2
)

// Level 3.
const (
	// Recovery adds checkpoint ledgers, suspect nodes, kept nodes, spares and end notices.
	Recovery = 3
	// StepMemory checks a step's memory against the node's, also when the job asked for none.
	StepMemory = 3
	// PeersOmitDownNodes leaves nodes that are down out of peer lists.
	PeersOmitDownNodes = 3
)

// Level 4.
const (
	// Accounts adds accounts, QOS and limits.
	Accounts = 4
	// Arrays adds job arrays and dependencies.
	Arrays = 4
	// Constraints adds feature and topology constraints, and heterogeneous jobs.
	Constraints = 4
	// NodeTopology lets a node report its switches and its profile.
	NodeTopology = 4
	// Preemption lets jobs preempt other jobs.
	Preemption = 4
	// Reservations adds advance reservations.
	Reservations = 4
)

// Level 5.
const (
	// Suspension adds suspended jobs, and preemption by QOS among partitions of one tier.
	Suspension = 5
	// GPUBundles validates a job's total GPU count the way the planner spreads it over nodes.
	GPUBundles = 5
	// ExclusiveStepParts gives a step component that has nodes to itself the devices of those nodes.
	ExclusiveStepParts = 5
)

// Level 6.
const (
	// UnevenLayouts allows unequal task and GPU counts on a job's nodes, and a total GPU count with segments.
	UnevenLayouts = 6
	// StaleCheckpointReports keeps a delayed report from replacing a newer ledger entry for the same path.
	StaleCheckpointReports = 6
	// MaintenanceUsers lets the users of a maintenance reservation run jobs in it.
	MaintenanceUsers = 6
	// UnstartedNeedsNoCleanup frees a node from confirming cleanup of an attempt that never started there.
	UnstartedNeedsNoCleanup = 6
	// NodeResumeCount counts Node.resumes.
	NodeResumeCount = 6
	// ElementSteps tells a step of the array element that has the array's id from the steps of all elements, and reports
	// work that is cancelled after its time limit as timed out.
	ElementSteps = 6
)

// Level 7.
const (
	// CoreTopology lets a node report which CPUs share a core.
	CoreTopology = 7
	// DeviceRenumbering notices when the number of an allocated device comes to mean another device.
	DeviceRenumbering = 7
	// LimitsPerPartition checks limits for each partition of a job, for its actual allocation, and when the job is moved.
	LimitsPerPartition = 7
	// FailureDrainCap counts drains for repeated failures against the hourly cap on automatic drains. Beyond the cap a node only rests.
	FailureDrainCap = 7
	// NormalQOS lets access lists name the default QOS "normal".
	NormalQOS = 7
	// InUseRefusals names what still refers to an account or QOS that was to be deleted.
	InUseRefusals = 7
)

// Level 8.
const (
	// DigestWithoutText leaves message text out of the state digest.
	DigestWithoutText = 8
	// IMEXChannels lets a node report its NVLink domain and its IMEX channels, and gives each attempt with GPUs a channel.
	IMEXChannels = 8
	// GracePeriods gives notices a grace period, in which steps get SIGTERM. A job that exits then is preempted whatever its exit code, and a
	// job's status has its preemption times.
	GracePeriods = 8
	// CheckpointOrigins records which job wrote a checkpoint and whether it holds weights only. A job resumes neither from another job's series,
	// nor from weights while it has a full training state.
	CheckpointOrigins = 8
	// History records where leader terms begin, and rollbacks of the state.
	History = 8
	// Restores records a restore, stops placement until nodes have reported, adopts their work, and holds jobs that may have run.
	Restores = 8
	// KeeperAddress lets a node announce where its lease keeper answers.
	KeeperAddress = 8
	// Roles keeps steps, outputs and checkpoints to a job's owner, and the configuration, the level and operator rights to admins.
	Roles = 8
	// CheckedUpdates validates a changed job as a submission, and makes a singleton wait again after a rename or requeue.
	CheckedUpdates = 8
	// TopSparesOperators keeps top from copying or changing a priority or nice value that an operator set.
	TopSparesOperators = 8
	// ClosedLists reads an empty QOS list as "normal", and lets a partition's account lists cover sub-accounts.
	ClosedLists = 8
	// AtomicConfiguration changes the configuration and the accounts in one command, and records who changed what.
	AtomicConfiguration = 8
	// Backups stores the key and the schedule of backups, and their outcomes.
	Backups = 8
	// Certificates records each daemon's certificate and the rotation of the CA, and adds the certificates' lifetime to the settings.
	Certificates = 8
	// UploadShares bounds each user's unfinished uploads.
	UploadShares = 8
	// StorageOutages records a job's mounts, and lets a job wait for storage or the name service without using up launch tries
	// or draining nodes.
	StorageOutages = 8
	// PlannerDecidesFit leaves it to the planner whether a request fits the nodes. Apply checks only form and policy.
	PlannerDecidesFit = 8
	// NodeAdministration lets operators remove nodes and reboot them when they are idle.
	NodeAdministration = 8
	// HardwareShortfalls drains a node that comes back with less hardware, until an operator accepts that.
	HardwareShortfalls = 8
	// Hosts adds join tokens, the registry of hosts, and the rule that only trusted hosts authenticate operators.
	Hosts = 8
	// Identities adds service tokens, OIDC users, and the roles of coordinators and read-only callers.
	Identities = 8
	// UserShares bounds each user's active jobs and stored bytes, and adds private jobs.
	UserShares = 8
	// Audit records who changed what.
	Audit = 8
	// IdempotencyKeys remembers submissions by a key of the caller's choice.
	IdempotencyKeys = 8
	// Webhooks stores webhooks and the events that wait for delivery.
	Webhooks = 8
	// Archive moves finished jobs and audit records from the state to the controllers' history stores.
	Archive = 8
	// JobTraces keeps the trace context of a submission with its job.
	JobTraces = 8
	// RecoveryTotals counts failed attempts, recoveries and their durations.
	RecoveryTotals = 8
	// Containers runs jobs and steps in images, pins each image for the whole job, and gives partitions a default image.
	Containers = 8
	// PMIx lets a step ask for a PMIx server.
	PMIx = 8
	// Mail tells a job's owner about its events through the site's mail program.
	Mail = 8
	// NodeRequests adds a job's minimum time limit, preferred features, and minimum CPUs and temporary disk space per node.
	NodeRequests = 8
	// JobEdits lets the remaining fields of a job, the time limit of a step, and a node's comment be changed.
	JobEdits = 8
	// ConsoleLogins adds the one-time links and the logins of the web console.
	ConsoleLogins = 8
	// NodePools adds pools, whose nodes are requested from a provider and released, and their single-use join tokens.
	NodePools = 8
	// StepFailureRecovery restarts a job that recovers automatically when a node cannot prepare one of its steps.
	StepFailureRecovery = 8
	// FreshInputs keeps the outputs that a job has from its dependencies up to date until the job starts.
	FreshInputs = 8
	// EndInQueue gives no start time to a requeued job that ends without another attempt.
	EndInQueue = 8
	// ReleaseInCleanup releases a job that was requeued and held, also before its nodes have confirmed cleanup.
	ReleaseInCleanup = 8
)

// Level 9.
const (
	// Witnesses gives each node a few witnesses, which extend its fencing deadline while it has no lease.
	Witnesses = 9
	// PowerCuts charges no node for work that it lost while the cluster was down, and queues a job again that had not started on a node
	// that was rebooted or lost.
	PowerCuts = 9
	// OwnDrains lets root on an untrusted node drain that node and end that drain.
	OwnDrains = 9
	// UnusableDirectories drains a node whose agent cannot use its directory whatever the hourly cap on automatic drains, and queues a job
	// again whose script could not be executed there.
	UnusableDirectories = 9
	// OidcClaims lets OIDC names have a domain, and restricts tokens by their claims.
	OidcClaims = 9
	// ControlPlaneFailures records outages of the control plane, and charges neither a node nor a job for an attempt that one ended.
	ControlPlaneFailures = 9
	// InfrastructureFaults records faults of the cluster with an attempt, and does not count a failure that they explain as user-code.
	// A step of which Muster killed a task does not complete.
	InfrastructureFaults = 9
	// RestoreWarnings records with a job what a restore could not keep of it.
	RestoreWarnings = 9
	// Obstacles stores the limit or reservation that a pending job waits for as codes.
	Obstacles = 9
	// ClockCorrections accepts request ids up to the state's time after the cluster's time was set back.
	ClockCorrections = 9
	// LocalCheckpoints gives a job a directory on each node, and resumes it from the checkpoints there.
	LocalCheckpoints = 9
	// Resizing lets nodes leave a running attempt, gives it further spares, and restarts an elastic job at another size. A job with
	// --no-kill releases a lost node without waiting for proof that it is dead.
	Resizing = 9
	// ReplicaGroups replaces a node in a running attempt, and ends only the steps that it had.
	ReplicaGroups = 9
	// Suspects lets a job report nodes, and records its stragglers and idle GPUs.
	Suspects = 9
	// SwitchesNeedTopology starts a job with --switches at once in a cluster that has no topology.
	SwitchesNeedTopology = 9
	// PipelineEvents shows a job's idempotency key, adds events for the end of an array and for a failed dependency, and lets users
	// have webhooks.
	PipelineEvents = 9
	// SharedClusterLimits adds limits per node, on a job's minutes and least size, on running minutes and on total run time.
	SharedClusterLimits = 9
	// GPUSuspension lets an operator suspend a job that has GPUs.
	GPUSuspension = 9
	// ReservationFlags adds denied users and accounts, and reservations that float, follow a partition, stay free or end when unused.
	ReservationFlags = 9
	// PartialReservations reserves cores, GPUs and licences, and lends nodes to jobs that leave within a start delay.
	PartialReservations = 9
	// ReservationUsage records how much of each reservation was used and lent.
	ReservationUsage = 9
	// UserGroups records users' groups, by which partitions and reservations can admit them.
	UserGroups = 9
	// PartitionKeys lets a partition be empty or hidden, deny QOS, and limit its CPUs on a node.
	PartitionKeys = 9
	// NodeSharing lets a job share nodes only with its owner's jobs, and pack its tasks.
	NodeSharing = 9
	// OwnComponents gives the components of a heterogeneous job their own partition, name and time limit.
	OwnComponents = 9
	// OperatorFeatures lets an operator set a node's features.
	OperatorFeatures = 9
	// JobControls adds notifications, SPECIAL_EXIT, and the priority of a running job.
	JobControls = 9
	// RootAccount gives root's jobs the account root, whether or not accounts are enforced.
	RootAccount = 9
)

// Level 10.
const (
	// Diagnoses collects evidence from the nodes of a failed attempt or replica group before it decides what follows.
	Diagnoses = 10
	// AutoResume restarts a job after any failure, and skips a checkpoint from which it cannot resume.
	AutoResume = 10
	// Interventions records that a job waits for a person, and tells its owner.
	Interventions = 10
	// GroupRepairs completes a replica group with the nodes of a stopped one, and gives any running job its spares back.
	GroupRepairs = 10
	// NodeNetworks lets a node report its addresses on all its networks.
	NodeNetworks = 10
	// HangReports collects progress and stacks from the nodes of a hung attempt before its tasks are killed.
	HangReports = 10
	// OutputPatterns reads progress and failures from a job's output, and keeps a curve of its progress.
	OutputPatterns = 10
	// Repairs repairs and tests faulty nodes, gives reboots a deadline, and caps automatic drains by those that last.
	Repairs = 10
	// Incidents records failures and repairs, and charges a node only for work that had started there.
	Incidents = 10
	// GPUUsage records how attempts used their GPUs.
	GPUUsage = 10
	// SilentChecks lets a health check fail by giving no result.
	SilentChecks = 10
	// Restarts restarts a job in place on request, with changes or from an earlier checkpoint, and lets a job continue another's run.
	Restarts = 10
	// TimeLimitNotices shortens only the attempt after a resize, and announces the time limit to a job with a rule for it.
	TimeLimitNotices = 10
	// LocalBranches records local checkpoints, and prefers the later save to the higher step.
	LocalBranches = 10
	// SampledProbes has only a sample of a wide attempt's nodes probe a silent one.
	SampledProbes = 10
	// StretchedLeases lengthens the leases of a large cluster after an outage.
	StretchedLeases = 10
	// SlurmRecords imports usage, annotates jobs that have ended, and tells salloc of a notification.
	SlurmRecords = 10
	// ScriptNodes lets a job choose the node of its script by features.
	ScriptNodes = 10
	// ShrinkingSteps lets the job of an srun release nodes.
	ShrinkingSteps = 10
	// SiteOptions lets a site declare options of jobs and steps.
	SiteOptions = 10
	// Environments keeps versions of a partition's image.
	Environments = 10
	// KeptSuspensions holds a job that has to restart while an operator has suspended it.
	KeptSuspensions = 10
	// BlockedOnce sends job.blocked once for a failed dependency, whatever holds come and go.
	BlockedOnce = 10
	// PrivateDependencies answers a dependency on an unknown job like one on a hidden job.
	PrivateDependencies = 10
	// FormerLeases keeps to a lease that was shortened for as long as a node may hold it.
	FormerLeases = 10
)

// Level 11.
const (
	// TrainingSteps records which step has trained or saved, and fails an attempt whose training step has failed.
	TrainingSteps = 11
	// Evaluations counts and announces verified checkpoints, and submits a job for each on request.
	Evaluations = 11
	// SetAside has the checkpoints that a restart must not load moved out of the program's sight.
	SetAside = 11
	// AwaitedTests keeps a busy node drained after a person's repair, until it is idle and has passed its test.
	AwaitedTests = 11
	// RememberedSuspects keeps the record of a suspect's repair through later repairs.
	RememberedSuspects = 11
	// NodeEvents records the periods in which nodes were down or drained.
	NodeEvents = 11
	// CollectiveCounts takes the ranks that are behind in NCCL's collectives as evidence of who stalled first.
	CollectiveCounts = 11
	// WatchedSilences warns of an attempt without progress, and ends it when its nodes show no work either.
	WatchedSilences = 11
	// VerifiedResumes holds a job that has lost its checkpoints, and records where the program really resumed.
	VerifiedResumes = 11
	// SampledWeights records whether a checkpoint's weights are finite, and keeps the newest checkpoint that is sound.
	SampledWeights = 11
	// OutputEverywhere has every node of a job read its output, and report warnings about it.
	OutputEverywhere = 11
	// ConfirmedSuspects repairs a suspect node only after the job has got further without it.
	ConfirmedSuspects = 11
	// OutlastedOutages waits for full storage, and retries a job that has trained for hours before it is held.
	OutlastedOutages = 11
	// PairSearches tests a job's nodes in pairs when it keeps hanging and no node stands out.
	PairSearches = 11
	// FirstErrors records the first error in a program's output, and takes it as evidence for the diagnosis.
	FirstErrors = 11
	// Drills lets a job's owner test its recovery with a crash or a notice that counts towards no limit.
	Drills = 11
	// ExitRules lets an exit code choose what follows a failure.
	ExitRules = 11
	// ChatWebhooks posts events as messages for Slack and Mattermost.
	ChatWebhooks = 11
	// GroupMemory applies a job's rule for a lack of memory to its replica groups.
	GroupMemory = 11
	// FittedMoves lets a job without a time limit be moved into a reservation, where it gets the time that is left.
	FittedMoves = 11
	// InheritedGres gives the steps of an exclusive job the GPUs that the job asked for, instead of all that it holds.
	InheritedGres = 11
	// UnreadyGPUs requeues a job that is about to start on GPUs without a driver or a fabric.
	UnreadyGPUs = 11
	// FoundDirectories records the checkpoints of a job that declares no directory.
	FoundDirectories = 11
	// ObservedProtection measures a job's step rate, and warns in its output of what it would not survive.
	ObservedProtection = 11
)

// Level 12.
const (
	// DelayedFencing lets the passing of time prove the death of a node for jobs without automatic recovery too.
	DelayedFencing = 12
	// IgnoredJobs records when maintenance with IGNORE_JOBS was announced, which tells the jobs that ran then from later ones.
	IgnoredJobs = 12
	// ContinuedRuns lets a restart cross maintenance, and caps its attempt at the end of a reservation or a budget.
	ContinuedRuns = 12
	// ReplacedReservedNodes lets a reservation change in spite of maintenance and failed nodes, and preempt for replacements.
	ReplacedReservedNodes = 12
	// Attention tells webhooks why a job was interrupted, when it has recovered, and what else needs a person.
	Attention = 12
	// NetworkRules keeps a job within one fabric, and within the enforced block sizes.
	NetworkRules = 12
	// FollowedFiles records which version of their cluster file the controllers have applied, so that any of them can apply the next.
	FollowedFiles = 12
	// PodMachines ties the drains, failures and suspicions of a pod to its Kubernetes Node.
	PodMachines = 12
	// SiteRules keeps rules of a site that came from Slurm: prices by partition, memory per CPU, and defaults of jobs.
	SiteRules = 12
	// SharedNodes counts a node once against a limit on nodes, however many of the limit's jobs share it.
	SharedNodes = 12
	// RelapsedStarts gives a start no longer limit for hangs after a hang that a former suspect explains.
	RelapsedStarts = 12
	// OutlastingSuspects lets a wide job replace one more suspect, if that has failed first before and after another was replaced.
	OutlastingSuspects = 12
	// DiscardedAttempts kills an attempt without SIGTERM if its state is not to be kept.
	DiscardedAttempts = 12
	// EarlierTrainings spares the saves of a script's finished trainings when a later one diverges.
	EarlierTrainings = 12
	// Successors does not restart a job whose script has submitted its successor after a failure, nor lets it submit a second.
	Successors = 12
	// RejectedSaves holds a job whose program has loaded a save that was rejected.
	RejectedSaves = 12
	// UncommittedSaves takes the save that follows the last commit of a series for torn, also at the path of a commit that is set aside.
	UncommittedSaves = 12
	// OptionalExports resumes from a full training state although the weights that were exported beside earlier ones are missing.
	OptionalExports = 12
	// EvaluatedModels evaluates a step once, and by its model's file.
	EvaluatedModels = 12
	// MovedEvaluations moves a training's later evaluations with it to another account.
	MovedEvaluations = 12
	// LossRanges keeps the extremes of the loss between progress samples, and bounds the samples of a job instead of an attempt.
	LossRanges = 12
	// VanishedSaves believes a node that the newest checkpoint is gone.
	VanishedSaves = 12
	// LateCollectiveCounts asks NCCL only after the verdict on a hang, and lets odd stacks outrank its counts.
	LateCollectiveCounts = 12
	// MissedLocalCheckpoints warns when an attempt starts without the local checkpoint that it should have had.
	MissedLocalCheckpoints = 12
	// Policies stores with each job what Muster may do to it, and records what it has done or would have.
	Policies = 12
	// UpgradedJobs gives the --auto-resume jobs of earlier levels a policy, and warns those that need a new supervisor.
	UpgradedJobs = 12
	// MemoryRules applies a rule for out-of-memory to a script that fails after its step was killed for memory.
	MemoryRules = 12
	// CutOffScripts ends a job at its time limit, although its script exits because that limit has ended a step first.
	CutOffScripts = 12
)

// Level 13.
const (
	// FinishedRuns completes an --auto-resume job only if nothing shows that its training was cut short.
	FinishedRuns = 13
	// IntendedFailures tells a trial or a gate that fails by design from a training that has crashed.
	IntendedFailures = 13
	// OwnEvidence takes errors, losses and silences as evidence only from the process that trains.
	OwnEvidence = 13
	// SoundResumes lets no run start over, or from a bad save, on a warning alone.
	SoundResumes = 13
	// OwnSaves gives a job only the saves of its own run, and leaves those of other jobs alone.
	OwnSaves = 13
	// WholeResults refuses outputs and evaluations that would arrive cut or changed, and keeps final states in a full backlog.
	WholeResults = 13
	// BoundedSecrets keeps an environment only while its job may need it, and revoked access revoked.
	BoundedSecrets = 13
	// KeptBounds makes drains and reservations end when their last change says.
	KeptBounds = 13
	// BoundedEntries spreads changes of many jobs, and what follows for the jobs that depend on them, over several log entries.
	BoundedEntries = 13
	// SlurmDetails follows Slurm in limits on submissions, names of accounts, and preemption within a QOS.
	SlurmDetails = 13
	// TrueFigures keeps small losses, the largest rise of the loss, and the time for which a step was suspended.
	TrueFigures = 13
	// StepTrees passes the output, input and PMI of a wide step through a tree of its nodes.
	StepTrees = 13
	// PackedLaunches keeps the commands that place, start and adopt a job of thousands of nodes within one log entry.
	PackedLaunches = 13
	// JobRoles gives the components of a job readiness, addresses and restarts of their own.
	JobRoles = 13
	// AdvisedSaves tells a running job how often to save, and warns it of a costly interval.
	AdvisedSaves = 13
	// FewerRelapses replaces neighbours that fail in turn, gives a suspect the stronger repair at once, and lets no hang that a
	// node explains raise a limit.
	FewerRelapses = 13
	// WarmSpares records whether a spare is ready for its job, and swaps one that has failed for another.
	WarmSpares = 13
	// CPUsForGPUs gives GPU jobs CPUs by default, and a step with one task for each GPU the CPUs near each.
	CPUsForGPUs = 13
)

// Level 14.
const (
	// GPUDrains lets an operator drain and resume single GPUs of a node.
	GPUDrains = 14
	// Verdicts has the leader judge a job's trainings, by what its processes did and by what its owner has declared.
	Verdicts = 14
	// LostLocalCheckpoints holds a job whose only checkpoint was on nodes that it has lost.
	LostLocalCheckpoints = 14
	// WatchedRoleStarts takes no sign of a failed trainer for one of the trainer that has restarted in its place, and no
	// restarted replica group for a finished one.
	WatchedRoleStarts = 14
	// PreparedRestarts restarts the whole job in place of a trainer or a replica group that may load a bad save.
	PreparedRestarts = 14
)
