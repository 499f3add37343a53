package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

const (
	// maxChangeBytes leaves room for the command's envelope in a log entry of 256 KiB.
	maxChangeBytes = 255 << 10
	// maxConfigurationWarnings bounds the warnings of one answer, as for access lists.
	maxConfigurationWarnings = 50
)

// configurationService is apiv1connect.ConfigurationServiceHandler.
type configurationService struct{ *Server }

// GetConfiguration returns the configuration and the accounts at one revision.
func (s configurationService) GetConfiguration(ctx context.Context, request *apiv1.GetConfigurationRequest) (*apiv1.GetConfigurationResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.GetConfigurationResponse{
		Configuration:         view.Configuration(),
		ConfigurationRevision: view.ConfigurationRevision(),
		AccountsRevision:      clusterconfig.AccountsChanged(view),
		History:               clusterconfig.ConfigurationHistory(view),
		Info:                  s.core.ReadInfo(view),
	}
	response.Accounts, response.Users, response.Qos = accountEntries(view)
	return response, nil
}

// ApplyConfiguration makes all of a change or none of it.
func (s configurationService) ApplyConfiguration(ctx context.Context, request *apiv1.ApplyConfigurationRequest) (*apiv1.ApplyConfigurationResponse, error) {
	change, err := changeOf(request.Configuration, request.Expected, request.Accounts)
	if err != nil {
		return nil, err
	}
	if request.FollowedFile != nil && request.Configuration == nil {
		return nil, intake.Malformed("followed_file", "followed_file is recorded only with a configuration; send the present one")
	}
	change.FollowedFile = request.FollowedFile
	if request.DryRun {
		if err := intake.CheckKnown(request); err != nil {
			return nil, err
		}
		if err := intake.CheckPrintable(request); err != nil {
			return nil, err
		}
		return s.changeConfiguration(ctx, &logv1.Command{Principal: rpc.PrincipalOf(ctx)}, change, true)
	}
	if change.Configuration == nil && change.Accounts == nil {
		return nil, intake.Malformed("configuration", "the request has neither a configuration nor accounts")
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	return s.changeConfiguration(ctx, command, change, false)
}

// changeOf takes out of a request what must not reach the log.
func changeOf(configuration *apiv1.Configuration, expected *apiv1.Revision, accounts *apiv1.ChangeAccountsRequest) (*logv1.Configure, error) {
	change := proto.CloneOf(&logv1.Configure{Configuration: configuration, Expected: expected, Accounts: accounts})
	if accounts != nil {
		change.Accounts.RequestId = ""
	}
	if configuration.GetVersion() == "" {
		return change, nil
	}
	version, err := clusterconfig.ParseRevision(configuration.Version)
	if err != nil {
		return nil, intake.Malformed("version", "version: %v; keep the printed value, or remove it", err)
	}
	change.Configuration.Version = ""
	if expected == nil {
		change.Expected = version
	}
	return change, nil
}

// changeConfiguration previews a change, and unless it is a dry run proposes it. command has no operation yet.
func (s *Server) changeConfiguration(ctx context.Context, command *logv1.Command, change *logv1.Configure, dryRun bool) (*apiv1.ApplyConfigurationResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	kept := keepNewerFields(ctx, view, change.Configuration, change.Accounts)
	command.Op = &logv1.Command_Configure{Configure: change}
	if change.Configuration == nil {
		command.Op = &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: change.Accounts}}
	}
	if err := checkProposable(view, command, change, dryRun); err != nil {
		return nil, err
	}
	response := &apiv1.ApplyConfigurationResponse{}
	after, refusal := fsm.Preview(view, change)
	if refusal == nil {
		response.Warnings = append(configurationWarnings(view, after), s.poolWarnings(ctx, change.Configuration.GetNodePools())...)
		for _, warning := range kept {
			response.Warnings = append(response.Warnings, &apiv1.ErrorDetail{Subject: "cluster", Sentence: warning})
		}
		if previewer, ok := s.control.(Previewer); ok {
			response.Affected = hideJobs(ctx, view, previewer.AffectedJobs(view, after))
		}
		stranded, warnings := s.findStranded(ctx, view, after)
		response.Affected = append(response.Affected, stranded...)
		for _, warning := range warnings {
			response.Warnings = append(response.Warnings, &apiv1.ErrorDetail{Subject: "cluster", Sentence: warning})
		}
	} else {
		after = view
	}
	if mistyped, _ := clusterconfig.CheckPartitionLists(after, change.Configuration); mistyped != nil {
		return nil, rpc.FromDetail(mistyped)
	}
	if !dryRun {
		// The preview's refusal does not count: a repeated request looks stale, and Apply remembers its answer.
		result, err := s.core.Propose(ctx, command, false)
		if err != nil {
			return nil, err
		}
		refusal, response.Revision = result.Refusal, result.Revision
	}
	if refusal != nil {
		return nil, rpc.FromDetail(s.explainConflict(ctx, explainPoolInUse(view, refusal), change))
	}
	return response, nil
}

// checkProposable checks the caller's role, the feature level and the size, which a preview does not.
func checkProposable(view *fsm.View, command *logv1.Command, change *logv1.Configure, dryRun bool) error {
	if refusal := fsm.CheckRole(view, command); refusal != nil {
		return rpc.FromDetail(refusal)
	}
	if proto.Size(change) > maxChangeBytes {
		return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonTooLarge, "configuration", fmt.Sprintf(
			"the change has %d KiB, and at most %d KiB are applied at once; apply the accounts in several files",
			proto.Size(change)>>10, maxChangeBytes>>10))
	}
	isEmpty := change.Configuration == nil && change.Accounts == nil
	if needed := fsm.LevelOf(command); dryRun && !isEmpty && needed > view.Level() {
		return rpc.Refuse(connect.CodeFailedPrecondition, "LEVEL_TOO_LOW", "cluster", fmt.Sprintf(
			`the change needs feature level %d, and the cluster is at level %d; raise it with "muster cluster upgrade finalize"`, needed, view.Level()))
	}
	return nil
}

// explainConflict adds to the refusal of a stale change what was changed meanwhile.
func (s *Server) explainConflict(ctx context.Context, refusal *apiv1.ErrorDetail, change *logv1.Configure) *apiv1.ErrorDetail {
	var since *apiv1.Revision
	switch refusal.Reason {
	case "CONFIGURATION_CHANGED":
		since = change.Expected
	case "ACCOUNTS_CHANGED":
		since = change.Accounts.GetExpected()
	default:
		return refusal
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return refusal
	}
	explained := proto.CloneOf(refusal)
	explained.Sentence += ". Changes since: " + strings.Join(clusterconfig.DescribeChanges(clusterconfig.ConfigurationHistory(view), since), "; ")
	return explained
}

// configurationWarnings names what is probably a mistake in the state after a change, and what the change may do to running jobs.
func configurationWarnings(before, after *fsm.View) []*apiv1.ErrorDetail {
	var warnings []*apiv1.ErrorDetail
	warn := func(subject, message string) {
		if len(warnings) < maxConfigurationWarnings {
			warnings = append(warnings, &apiv1.ErrorDetail{Subject: subject, Sentence: message})
		}
	}
	settings := after.Configuration().GetSettings()
	for _, p := range after.Configuration().GetPartitions() {
		_, messages := clusterconfig.CheckPartitionLists(after, &apiv1.Configuration{Partitions: []*apiv1.Partition{p}, Settings: settings})
		for _, message := range messages {
			warn("partition "+p.Name, message)
		}
		if p.Nodes != state.AllNodes && p.Nodes != "" && after.PartitionNodes(p.Name).Len() == 0 {
			warn("partition "+p.Name, fmt.Sprintf("partition %s has no nodes: %.100q matches no known node", p.Name, p.Nodes))
		}
	}
	for e := range after.Entries(state.EntryReservation) {
		for _, entry := range e.GetReservation().Licenses {
			name, count := notation.CutLicense(entry)
			if !slices.ContainsFunc(settings.GetLicenses(), func(l *apiv1.License) bool { return l.Name == name && l.Count >= count }) {
				warn("license "+name, fmt.Sprintf("reservation %s has %s, which is more than the cluster has; update its Licenses", e.GetReservation().Name, entry))
			}
		}
	}
	wasUnenforced := map[string]bool{}
	for _, warning := range clusterconfig.CheckUnenforcedLimitsOf(before) {
		wasUnenforced[warning.Subject] = true
	}
	for _, warning := range clusterconfig.CheckUnenforcedLimitsOf(after) {
		if !wasUnenforced[warning.Subject] {
			warn(warning.Subject, warning.Sentence)
		}
	}
	for _, check := range settings.GetHealthChecks() {
		isKnown := slices.ContainsFunc(before.Settings().GetHealthChecks(), func(old *apiv1.HealthCheck) bool { return proto.Equal(old, check) })
		if check.EndsWork && !isKnown {
			warn("settings.health_checks", fmt.Sprintf("health check %s has ends_work: it ends the running jobs of every node on which it fails", check.Name))
		}
	}
	return warnings
}

// Previewer is the scheduler's part in previewing a change of the configuration. Followers answer it too.
type Previewer interface {
	// AffectedJobs names the jobs that the second view treats worse than the first, grouped by cause.
	AffectedJobs(before, after *fsm.View) []*apiv1.AffectedJobs
}
