package slurmimport

import (
	"cmp"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// schedulerOptions says what Muster does in place of options that change what happens to jobs.
var schedulerOptions = map[string]string{
	"kill_invalid_depend":   "a job whose dependency can never be met stays pending, unless it has --kill-on-invalid-dep=yes",
	"nohold_on_prolog_fail": "after a failed prolog another node is tried, and the job is held once launch_tries launches have failed",
}

// tuningOption matches the options that only decide how often and how long Slurm's scheduler runs.
var tuningOption = lazyregexp.New(`^(bf_(continue|interval|max_.*|resolution|window.*|yield_.*|node_space_size|running_job_reserve)|` +
	`sched_(interval|m.*)|(default_queue|partition_job)_depth|batch_sched_delay|build_queue_timeout|defer(_batch)?|max_(rpc_cnt|sched_time))$`)

// convertSchedulerParameters gives one note to all tuning options, and one to each other option.
func (im *importer) convertSchedulerParameters() {
	all := im.globals.take("SchedulerParameters")
	if all == nil {
		return
	}
	var tuning []string
	part := *all
	for _, option := range value.Items(all.value) {
		name, number, _ := strings.Cut(strings.ToLower(option), "=")
		switch part.value = option; {
		case tuningOption.MatchString(name):
			tuning = append(tuning, option)
		case name == "max_switch_wait":
			part.value = number
			im.cluster.Settings.MaxSwitchWaitS = im.positive(&part)
		default:
			im.note(NotCarried, &part, "%s", cmp.Or(schedulerOptions[name], "Muster has no such option; jobs may be treated differently"))
		}
	}
	if part.value = strings.Join(tuning, ","); part.value != "" {
		im.note(NotCarried, &part, "the scheduler has no tuning parameters")
	}
}
