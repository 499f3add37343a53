package jobselect

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Selection picks jobs by flags; see apiv1.JobFilter.
type Selection struct {
	States []string
	Nodes  string // a host list

	users, partitions, names, accounts []string
	mine                               bool
}

// HasFlagBesidesNodes reports whether a flag other than --node narrows the selection.
func (s *Selection) HasFlagBesidesNodes() bool {
	return s.mine || len(s.users)+len(s.States)+len(s.partitions)+len(s.names)+len(s.accounts) > 0
}

// AddFlags declares the flags that fill the selection.
func (s *Selection) AddFlags(f *pflag.FlagSet) {
	f.StringSliceVarP(&s.users, "user", "u", nil, "only jobs of these `users` (names or ids)")
	f.BoolVar(&s.mine, "me", false, "only your own jobs")
	f.StringSliceVarP(&s.States, "state", "s", nil, "only jobs in these `states`")
	f.StringSliceVarP(&s.partitions, "partition", "p", nil, "only jobs in these `partitions`")
	f.StringSliceVarP(&s.names, "name", "J", nil, "only jobs with these `names`")
	f.StringSliceVarP(&s.accounts, "account", "A", nil, "only jobs of these `accounts`")
	f.StringVarP(&s.Nodes, "node", "w", "", "only jobs on these `nodes`, for example n[1-2]")
}

// filter makes the API's filter.
func (s *Selection) filter(ids []string) (*apiv1.JobFilter, error) {
	jobs, elements, err := ParseIDs(ids)
	if err != nil {
		return nil, err
	}
	filter := &apiv1.JobFilter{JobIds: jobs, Elements: elements, Partitions: s.partitions, Names: s.names, Accounts: s.accounts}
	if s.Nodes != "" {
		if filter.Nodes, err = cli.ParseHostLists([]string{s.Nodes}); err != nil {
			return nil, err
		}
	}
	for _, state := range s.States {
		value, err := parseState(state)
		if err != nil {
			return nil, err
		}
		filter.States = append(filter.States, value)
	}
	if s.mine {
		filter.Uids = append(filter.Uids, uint32(syscall.Getuid()))
	}
	for _, name := range s.users {
		uid, err := strconv.ParseUint(name, 10, 32)
		if err != nil {
			user, err := nss.System.UserByName(name)
			if errors.Is(err, nss.ErrNotFound) {
				return nil, cli.Usagef("there is no user %q on this host: use a numeric user id", name)
			}
			if err != nil {
				return nil, fmt.Errorf("%w; try again, or use a numeric user id", err)
			}
			uid = uint64(user.UID)
		}
		filter.Uids = append(filter.Uids, uint32(uid))
	}
	return filter, nil
}

// MakeFilter makes the API's filter of the flags and job ids. With a token the cluster resolves the users, because this host's mean nothing there.
func MakeFilter(ctx context.Context, a *cli.App, s Selection, ids []string) (filter *apiv1.JobFilter, err error) {
	if !a.UsesToken() || (!s.mine && len(s.users) == 0) {
		return s.filter(ids)
	}
	err = a.WithClient(ctx, func(api *client.Client) error {
		filter, err = s.filterWithClusterUsers(ctx, api, ids)
		return err
	})
	return filter, err
}

func (s *Selection) filterWithClusterUsers(ctx context.Context, cluster *client.Client, ids []string) (*apiv1.JobFilter, error) {
	var names, numbers []string
	for _, user := range s.users {
		if _, err := strconv.ParseUint(user, 10, 32); err == nil {
			numbers = append(numbers, user)
		} else {
			names = append(names, user)
		}
	}
	resolved, err := cluster.Tokens().ResolveUsers(ctx, &apiv1.ResolveUsersRequest{Names: names})
	if err != nil {
		return nil, err
	}
	uids := resolved.Uids
	if s.mine {
		caller, err := cluster.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
		if err != nil {
			return nil, err
		}
		uids = append(uids, caller.Principal.GetUid())
	}
	s.mine, s.users = false, numbers
	filter, err := s.filter(ids)
	if err != nil {
		return nil, err
	}
	filter.Uids = append(filter.Uids, uids...)
	return filter, nil
}

// parseState reads a job state in any case, with the API's prefix or without.
func parseState(text string) (apiv1.JobState, error) {
	name := strings.ToUpper(strings.TrimSpace(text))
	value, ok := apiv1.JobState_value["JOB_STATE_"+strings.TrimPrefix(name, "JOB_STATE_")]
	if !ok || value == 0 {
		var known []string
		for i := int32(1); apiv1.JobState_name[i] != ""; i++ {
			known = append(known, strings.TrimPrefix(apiv1.JobState_name[i], "JOB_STATE_"))
		}
		return 0, cli.Usagef("invalid job state %q: valid states are %s", text, strings.Join(known, ", "))
	}
	return apiv1.JobState(value), nil
}

// ForEachPage calls f for each page of a list of jobs.
func ForEachPage(ctx context.Context, c *client.Client, request *apiv1.ListJobsRequest, f func(*apiv1.ListJobsResponse) error) error {
	for {
		answer, err := c.Jobs().ListJobs(ctx, request)
		if err != nil {
			return err
		}
		if err := f(answer); err != nil {
			return err
		}
		if answer.NextToken == "" {
			return nil
		}
		request.Page = &apiv1.Page{Size: request.Page.GetSize(), Token: answer.NextToken}
	}
}
