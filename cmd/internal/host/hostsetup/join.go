package hostsetup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// JoinOptions describe a host that joins.
type JoinOptions struct {
	Settings hostctl.Settings
	Token    enroll.Token
	// Role is the role that the operator expects; 0 means the token's.
	Role enroll.Role
	// RunJobs makes a new controller a compute node too.
	RunJobs bool
	// Progress gets a line for each step.
	Progress io.Writer
}

// Joined describes a host that is part of a cluster.
type Joined struct {
	Cluster string `json:"cluster"`
	Name    string `json:"name"`
	Role    string `json:"role"`
}

// Join adds the host to the token's cluster. It returns when commands work on the host, its node is UP and its controller
// votes, as far as it has those.
func Join(ctx context.Context, host *hostctl.Host, o JoinOptions) (*Joined, error) {
	if o.Role != 0 && o.Role != o.Token.Role {
		return nil, fmt.Errorf("the join token is for the role %s, not %s: create another with `muster join-token create --role %[2]s`",
			enroll.RoleName(o.Token.Role), enroll.RoleName(o.Role))
	}
	role := o.Token.Role
	if o.RunJobs && role == enroll.Login {
		return nil, errors.New("a login host runs no jobs: omit --run-jobs, or use a token for a node")
	}
	daemons := []hostctl.Daemon{hostctl.Agent}
	if role == enroll.Controller {
		daemons = []hostctl.Daemon{hostctl.Controller, hostctl.Agent}
	}
	o.Settings.Login = role != enroll.Node && !o.RunJobs
	o.Settings.Controllers = o.Token.Controllers
	s, end, err := begin(host, o.Settings, o.Progress)
	if err != nil {
		return nil, err
	}
	defer end()

	if err := s.checkJoin(ctx, o.Token, daemons); err != nil {
		return nil, err
	}
	formerController := loadIdentity(s.controller)
	if !s.isMember(ctx, daemons) {
		if err := s.enroll(ctx, o.Token); err != nil {
			return nil, err
		}
	}
	// A host that had been removed has new keys, and the member that its controller was is gone.
	if role == enroll.Controller && (hasNewKey(formerController, s.controller) || s.isStateObsolete(ctx)) {
		if err := s.setStateAside(ctx); err != nil {
			return nil, err
		}
	}
	if err := s.writeConfigs(ctx, daemons...); err != nil {
		return nil, err
	}
	cluster, err := s.startMember(ctx, daemons)
	if err != nil {
		return nil, err
	}
	s.warnOfHostLimits()
	return &Joined{Cluster: cluster.Configuration.GetClusterName(), Name: s.settings.Name, Role: enroll.RoleName(role)}, nil
}

func (s *setup) checkJoin(ctx context.Context, token enroll.Token, daemons []hostctl.Daemon) error {
	// The controller's directory is looked at for every role: a node's agent must not join beside another cluster's controller.
	if err := s.plan(ctx, hostctl.Agent); err != nil {
		return err
	}
	if slices.Contains(daemons, hostctl.Controller) || s.host.IsConfigured(hostctl.Controller) {
		if err := s.plan(ctx, hostctl.Controller); err != nil {
			return err
		}
	}
	for _, config := range []hostctl.Config{s.controller, s.agent} {
		if err := checkSameCluster(config, token); err != nil {
			return err
		}
	}
	if token.Role != enroll.Controller && s.agent.Login != (token.Role == enroll.Login) {
		return fmt.Errorf("the join token is for the role %s, but `login` is %v in %s: use a token for the other role, or change that option",
			enroll.RoleName(token.Role), s.agent.Login, s.host.ConfigPath(hostctl.Agent))
	}
	return s.host.Check(ctx, s.settings, daemons...)
}

func checkSameCluster(config hostctl.Config, token enroll.Token) error {
	identity := loadIdentity(config)
	if identity == nil {
		return nil
	}
	authorities, err := pki.ParseCertificates(identity.CAPEM)
	if err != nil || token.CAPin.Find(authorities) != nil {
		return err
	}
	return fmt.Errorf("the CA in %s is not the one that the token pins. If the CA was rotated after the token was created, create a new token. "+
		"If this host missed a rotation, see docs/operator/certificates.md. If it belongs to another cluster, see docs/operator/install.md",
		config.TLSDir())
}

// loadIdentity returns nil if the daemon has no usable certificate.
func loadIdentity(config hostctl.Config) *pki.Identity {
	if config.Dir == "" {
		return nil
	}
	identity, _ := pki.Load(config.TLSDir())
	return identity
}

// isMember reports whether an earlier run has set the host up, and the cluster still accepts it. The token is then not
// needed, and may have expired.
func (s *setup) isMember(ctx context.Context, daemons []hostctl.Daemon) bool {
	for _, d := range daemons {
		if !s.host.HasCompleteConfig(ctx, d) {
			return false
		}
	}
	agent := loadIdentity(s.agent)
	if agent == nil {
		return false
	}
	if slices.Contains(daemons, hostctl.Controller) && loadIdentity(s.controller) == nil {
		return false
	}
	addresses := slices.Concat(s.settings.Controllers, s.agent.Controllers)
	api := client.OpenDirect(client.Direct{Controllers: addresses, TLS: agent.ClientTLS(rpc.RoleController, "")})
	defer api.Close()
	_, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	// A cluster that does not answer may have only this host's controller, which has yet to start.
	isRefused := errdetail.Reason(err) == rpc.ReasonHostRemoved || errdetail.Reason(err) == rpc.ReasonUnauthenticated
	return !isRefused
}

func (s *setup) enroll(ctx context.Context, token enroll.Token) error {
	formerAgent := loadIdentity(s.agent)
	result, err := enroll.Join(ctx, enroll.Request{
		Token:            token,
		Name:             s.settings.Name,
		AgentTLSDir:      s.agent.TLSDir(),
		ControllerTLSDir: s.controller.TLSDir(),
		Addresses:        s.certificateHosts(),
	})
	if err != nil {
		return err
	}
	s.say("Registered %s with cluster %s.", s.settings.Name, result.ClusterName)
	var others []string
	for _, member := range result.Members {
		if _, _, err := net.SplitHostPort(member.ApiAddress); err == nil && member.Name != s.settings.Name {
			others = append(others, member.ApiAddress)
		}
	}
	if len(others) > 0 {
		s.settings.Controllers = others
	}

	if hasNewKey(formerAgent, s.agent) {
		return s.host.Stop(ctx, hostctl.Agent)
	}
	return nil
}

// isStateObsolete reports whether the cluster works without this host's controller, whose state is quarantined or that of a former
// member. Without an answer from a quorum it is not: it may be the only copy.
func (s *setup) isStateObsolete(ctx context.Context) bool {
	agent := loadIdentity(s.agent)
	if agent == nil || !HasJoinedCluster(s.controller) {
		return false
	}
	api := client.OpenDirect(client.Direct{Controllers: s.settings.Controllers, TLS: agent.ClientTLS(rpc.RoleController, "")})
	defer api.Close()
	cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return false
	}
	id := replica.MemberID(s.controller.Dir)
	isListed := slices.ContainsFunc(cluster.Members, func(member *apiv1.Member) bool { return member.Id == id })
	return !isListed || hostctl.FindTrouble(ctx, s.controller).IsQuarantine()
}

func hasNewKey(former *pki.Identity, config hostctl.Config) bool {
	current := loadIdentity(config)
	if former == nil || current == nil {
		return false
	}
	return rpc.KeyFingerprint(former.Certificate.Leaf) != rpc.KeyFingerprint(current.Certificate.Leaf)
}

// setStateAside also passes on the present controllers: the configuration file may name none, or lost ones.
func (s *setup) setStateAside(ctx context.Context) error {
	if err := s.host.Stop(ctx, hostctl.Controller); err != nil {
		return err
	}
	rejoin := []string{"rejoin", "--dir", s.controller.Dir, "--join", strings.Join(s.settings.Controllers, ",")}
	if output, err := exec.CommandContext(ctx, s.host.Program(hostctl.Controller), rejoin...).CombinedOutput(); err != nil {
		return fmt.Errorf("move the controller's old state aside: %w: %s", err, output)
	}
	s.say("Moved the controller's old state aside, within %s; it joins as a new member.", s.controller.Dir)
	return nil
}

func (s *setup) startMember(ctx context.Context, daemons []hostctl.Daemon) (*apiv1.GetClusterResponse, error) {
	for _, d := range daemons {
		if err := s.host.Start(ctx, d); err != nil {
			return nil, err
		}
	}
	cluster, err := s.awaitAgent(ctx)
	if err != nil || !slices.Contains(daemons, hostctl.Controller) {
		return cluster, err
	}
	api, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	members, err := s.awaitVote(ctx, api)
	if err != nil {
		return nil, err
	}
	s.reportFailureTolerance(members)
	return cluster, nil
}

func (s *setup) reportFailureTolerance(members []*apiv1.Member) {
	voters := 0
	for _, member := range members {
		if member.Voter {
			voters++
		}
	}
	switch tolerated := (voters - 1) / 2; {
	case voters == 2:
		s.say("Warning: 2 controllers tolerate no failure, because both are needed for a quorum. Add a third.")
	case voters%2 == 0:
		s.say("Warning: %d controllers tolerate the failure of %d, no more than %d do. Add another.", voters, tolerated, voters-1)
	case voters > 1:
		s.say("The %d controllers tolerate the failure of %d.", voters, tolerated)
	}
}
