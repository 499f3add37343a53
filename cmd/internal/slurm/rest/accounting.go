package rest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sacct"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
)

// listFilters are the query parameters whose value goes to an option of sacct.
var listFilters = map[string]string{
	"account": "accounts", "cluster": "clusters", "constraints": "constraints", "groups": "gid", "job_name": "name",
	"node": "nodelist", "partition": "partition", "qos": "qos", "reason": "reason", "state": "state", "step": "jobs",
	"users": "uid", "wckey": "wckeys",
}

// timeFilters take seconds since 1970, or a time as sacct reads it.
var timeFilters = map[string]string{"start_time": "starttime", "end_time": "endtime"}

// switchFilters are booleans. Those without an option ask for what happens anyway.
var switchFilters = map[string]string{
	"show_duplicates": "--duplicates", "skip_steps": "--allocations",
	"disable_truncate_usage_time": "", "disable_wait_for_result": "", "whole_hetjob": "",
}

func listAccountingJobs(ctx context.Context, c *call) *failure {
	if names := c.parameter("cluster"); !session.NamesCluster(names, c.caller.ClusterName) {
		return invalidQuery("cluster", "it does not name this cluster, "+c.caller.ClusterName)
	}
	var args []string
	if c.parameter("users") == "" {
		args = append(args, "--allusers")
	}
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		options, err := translateFilter(name, c.parameter(name))
		if err != nil {
			return invalidQuery(name, err.Error())
		}
		args = append(args, options...)
	}
	return c.runSacct(ctx, args...)
}

// translateFilter returns the options of sacct for a query parameter. An unknown filter is refused, because ignoring it would widen
// the result.
func translateFilter(name, text string) ([]string, error) {
	if text == "" {
		return nil, nil
	}
	if option, isList := listFilters[name]; isList {
		return []string{"--" + option + "=" + text}, nil
	}
	if option, isTime := timeFilters[name]; isTime {
		if _, err := strconv.ParseUint(text, 10, 63); err == nil {
			text = "uts" + text
		}
		return []string{"--" + option + "=" + text}, nil
	}
	option, isSwitch := switchFilters[name]
	isTrue, err := strconv.ParseBool(text)
	switch {
	case strings.EqualFold(text, "false"):
		return nil, nil
	case !isSwitch:
		return nil, errors.New("this filter is unknown or not supported; leave it out")
	case err != nil:
		return nil, errors.New("expected true or false")
	case !isTrue:
		return nil, nil
	}
	return strings.Fields(option), nil
}

func showAccountingJob(ctx context.Context, c *call) *failure {
	if _, failed := c.namedJob(); failed != nil {
		return failed
	}
	c.warnOfParameters()
	return c.runSacct(ctx, "--allusers", "--jobs="+c.request.PathValue("name"))
}

func (c *call) runSacct(ctx context.Context, args ...string) *failure {
	if failed := c.runCommand(ctx, sacct.Run, "sacct", args...); failed != nil {
		return failed
	}
	for range c.listedJobs() {
		return nil
	}
	c.reply.warn("sacct", "the query found nothing")
	return nil
}
