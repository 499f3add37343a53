package policy

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// The kinds of finding.
const (
	Crash           = apiv1.FindingKind_FINDING_KIND_CRASH
	FailedStep      = apiv1.FindingKind_FINDING_KIND_FAILED_STEP
	Standstill      = apiv1.FindingKind_FINDING_KIND_STANDSTILL
	BusySilence     = apiv1.FindingKind_FINDING_KIND_BUSY_SILENCE
	Timeout         = apiv1.FindingKind_FINDING_KIND_TIMEOUT
	NaNLoss         = apiv1.FindingKind_FINDING_KIND_NAN_LOSS
	NaNWeights      = apiv1.FindingKind_FINDING_KIND_NAN_WEIGHTS
	RepeatedNaN     = apiv1.FindingKind_FINDING_KIND_REPEATED_NAN
	FailureLine     = apiv1.FindingKind_FINDING_KIND_FAILURE_LINE
	SuspectNode     = apiv1.FindingKind_FINDING_KIND_SUSPECT_NODE
	UnloadableSave  = apiv1.FindingKind_FINDING_KIND_UNLOADABLE_SAVE
	Outage          = apiv1.FindingKind_FINDING_KIND_OUTAGE
	BadSave         = apiv1.FindingKind_FINDING_KIND_BAD_SAVE
	StalePointer    = apiv1.FindingKind_FINDING_KIND_STALE_POINTER
	OldSave         = apiv1.FindingKind_FINDING_KIND_OLD_SAVE
	LoadedBadSave   = apiv1.FindingKind_FINDING_KIND_LOADED_BAD_SAVE
	LostSaves       = apiv1.FindingKind_FINDING_KIND_LOST_SAVES
	UnfinishedRun   = apiv1.FindingKind_FINDING_KIND_UNFINISHED_RUN
	Notice          = apiv1.FindingKind_FINDING_KIND_NOTICE
	SecondSuccessor = apiv1.FindingKind_FINDING_KIND_SECOND_SUCCESSOR
	InterruptedRun  = apiv1.FindingKind_FINDING_KIND_INTERRUPTED_RUN
)

// The responses, in rising order.
const (
	Off  = apiv1.Response_RESPONSE_OFF
	Warn = apiv1.Response_RESPONSE_WARN
	Act  = apiv1.Response_RESPONSE_ACT
)

// Row describes a kind of finding. The manual's list of actions is generated from the rows.
type Row struct {
	Kind apiv1.FindingKind
	// Name is the word for it in a policy file and in commands.
	Name string
	// Evidence is what Muster must have observed. Action is what it then does, and follows "would" in a sentence.
	Evidence, Action string
	// Default is the response under --auto-resume, unless the site or the job chooses another.
	Default apiv1.Response
}

// Rows has every kind, in the order of the enum.
var Rows = []Row{
	{Crash, "crash", "The script fails, or runs out of memory.",
		"restart the job on its nodes, and hold it after `--stalled-tries` restarts without progress", Act},
	{FailedStep, "failed-step", "A training has not ended well. The script exits with 0, requeues the job or goes on to the next stage, " +
		"and has neither retried the training nor submitted a successor.",
		"end the other ranks of a failed `srun` at once, and treat the attempt as a crash", Act},
	{Standstill, "standstill", "A job that has trained shows no progress, and no node shows work.",
		"end the attempt and restart the job", Act},
	{BusySilence, "busy-silence", "A job that has trained shows no progress for hours, although it may work.",
		"end the attempt and restart the job", Act},
	{Timeout, "timeout", "The job's own `--hang-timeout` runs out.", "end the attempt and restart the job", Act},
	{NaNLoss, "nan-loss", "The loss in the log or in heartbeats stays NaN.",
		"kill the attempt, reject that training's saves since its last good loss, and restart the job", Act},
	{NaNWeights, "nan-weights", "A sample of a save's weights has NaN.",
		"kill the attempt, reject that save, and restart the job", Act},
	{RepeatedNaN, "repeated-nan", "A trial of a declared sweep diverges, although a divergence has restarted the job before.",
		"kill only that `srun`, so that a sweep goes on", Act},
	{FailureLine, "failure-line", "A line of output matches the job's `--failure-pattern`.",
		"kill the attempt, reject the saves since its last progress, and restart the job", Act},
	{SuspectNode, "suspect-node",
		"A node is the first to fail in two crashes, or to stall in a hang. Or the program's error points to its hardware.",
		"restart the job without that node", Act},
	{UnloadableSave, "unloadable-save", "The job keeps failing before it gets beyond its newest save.",
		"try the save before it, and then the newest again; if only the newest fails, skip it", Act},
	{Outage, "outage", "A job that has trained fails at every start, or its error names storage or a service.",
		"retry the job with growing pauses, instead of holding it", Act},
	{BadSave, "bad-save", "Before a restart, a declared directory has a save that is torn, rejected or rolled back.",
		"rename that save out of the program's sight", Act},
	{StalePointer, "stale-pointer",
		"A file or link such as `latest` is empty, names a save that Muster has moved, or is declared and out of date.",
		"point it at the save to resume from", Act},
	{OldSave, "old-save", "A series has more saves than `--checkpoint-keep`, and no link names the oldest.",
		"delete the oldest save", Act},
	{LoadedBadSave, "loaded-bad-save",
		"The program resumes, or would resume, from a save that was rejected. Or it resumes within a divergence and still prints NaN. " +
			"Or the script skips an unfinished training.",
		"kill the attempt and hold the job", Act},
	{LostSaves, "lost-saves", "At a restart, the requested save or every loadable one is gone, or the program could overwrite it.",
		"copy an endangered save, and hold the job instead of letting it start from the beginning", Act},
	{UnfinishedRun, "unfinished-run", "The script exits with 0, short of the total of steps that its training has stated.",
		"restart the job, for as long as each attempt gets further", Warn},
	{Notice, "notice", "The job is about to be stopped, and has time to save.",
		"signal also the programs that the script runs without `srun`, if they handle the signal", Act},
	{SecondSuccessor, "second-successor", "A restarted script submits its successor with a dependency. " +
		"The job that the same command submitted in an earlier attempt still waits.",
		"answer with that job instead of a new one, so that the chain does not fork", Act},
	{InterruptedRun, "interrupted-run", "The script exits with 0 after a notice or a signal, and its training has not reached a stated total.",
		"requeue the job, instead of letting it complete", Act},
}

// RowOf returns the row of a kind; the zero row if the kind is not known.
func RowOf(kind apiv1.FindingKind) Row {
	if i := int(kind) - 1; i >= 0 && i < len(Rows) {
		return Rows[i]
	}
	return Row{}
}
