package hostsetup

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// InitOptions describe a new cluster and its first host.
type InitOptions struct {
	Settings hostctl.Settings
	// Configuration is what the cluster starts with.
	Configuration *apiv1.Configuration
	// IsNamed says that the operator chose the cluster's name; a repeated run then refuses a cluster with another one.
	IsNamed bool
	// CA is the site's; nil creates one.
	CA *pki.CA
	// IgnoreCallers founds the cluster although other hosts are calling a controller at this host's ports.
	IgnoreCallers bool
	// Progress gets a line for each step.
	Progress io.Writer
	// Finish does the steps that need the running cluster, with the rights of an admin. When it has succeeded once,
	// later runs have record.Finished set.
	Finish func(ctx context.Context, api *client.Client, record *InitRecord) error
}

// DefaultConfiguration has one partition with all nodes.
func DefaultConfiguration(clusterName string) *apiv1.Configuration {
	return &apiv1.Configuration{
		ClusterName: clusterName,
		Partitions:  []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}},
	}
}

// Init founds a cluster with this host as its first controller, and starts the daemons.
func Init(ctx context.Context, host *hostctl.Host, o InitOptions) error {
	s, end, err := begin(host, o.Settings, o.Progress)
	if err != nil {
		return err
	}
	defer end()

	record, err := s.checkInit(ctx, o)
	if err != nil {
		return err
	}
	if record.Founded {
		s.say("Cluster %s exists already.", record.ClusterName)
		err = s.writeConfigs(ctx, hostctl.Controller, hostctl.Agent)
	} else {
		err = s.found(ctx, o, record)
	}
	if err != nil {
		return err
	}
	if err := s.startFirstHost(ctx, record); err != nil {
		return err
	}
	api, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	s.warnOfHostLimits()
	if err := o.Finish(ctx, api, record); err != nil {
		return fmt.Errorf("the cluster runs, but is not fully set up; repeat this command once the cause is fixed: %w", err)
	}
	record.Finished = true
	return record.Save()
}

// checkInit returns the record of an earlier run, or a new one that is not saved yet.
func (s *setup) checkInit(ctx context.Context, o InitOptions) (*InitRecord, error) {
	if err := s.plan(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return nil, err
	}
	record, isRepeat, err := readInitRecord(s.controller.Dir)
	if err != nil {
		return nil, err
	}
	record.Founded = record.Founded || exists(markerPath(s.controller))
	if isRepeat {
		err = s.checkRepeat(o, record)
	} else {
		err = s.checkHostIsBare(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := s.host.Check(ctx, s.settings, hostctl.Controller, hostctl.Agent); err != nil {
		return nil, err
	}
	if !isRepeat && !o.IgnoreCallers {
		return record, checkNobodyCalls(ctx, s.controller.Raft, s.controller.Listen)
	}
	return record, nil
}

func (s *setup) checkRepeat(o InitOptions, record *InitRecord) error {
	if !record.Founded {
		return nil
	}
	if !hasState(s.controller) {
		return fmt.Errorf("this host founded cluster %s, but its state is missing from %s. %s", record.ClusterName, s.controller.Dir, formerMemberRemedy)
	}
	if name := o.Configuration.GetClusterName(); o.IsNamed && name != record.ClusterName {
		return fmt.Errorf("this host belongs to cluster %s, not %s. %s", record.ClusterName, name, startOverRemedy)
	}
	identity, err := pki.Load(s.controller.TLSDir())
	if err != nil || o.CA == nil {
		return err
	}
	authorities, err := pki.ParseCertificates(identity.CAPEM)
	if err == nil && o.CA.Pin().Find(authorities) == nil {
		return fmt.Errorf("cluster %s exists and has another CA than --ca-cert; `muster certs` can rotate it", record.ClusterName)
	}
	return err
}

// found creates the certificates, the configuration files and the cluster's state.
func (s *setup) found(ctx context.Context, o InitOptions, record *InitRecord) error {
	if !hasState(s.controller) { // else an interrupted run has chosen the name
		record.ClusterName = o.Configuration.GetClusterName()
	}
	if err := record.Save(); err != nil {
		return err
	}
	for _, d := range []hostctl.Daemon{hostctl.Agent, hostctl.Controller} { // someone may have started them after an interrupted run
		if err := s.host.Stop(ctx, d); err != nil {
			return err
		}
	}
	if err := s.issueCertificates(o.CA, record.ClusterName); err != nil {
		return err
	}
	if err := s.writeConfigs(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return err
	}
	configuration := WithCallerAsAdmin(o.Configuration)
	configuration.ClusterName = record.ClusterName
	if err := s.bootstrap(ctx, configuration); err != nil {
		return err
	}
	record.Founded = true
	s.say("Created cluster %s.", record.ClusterName)
	return record.Save()
}

// WithCallerAsAdmin returns a copy of a configuration in which the user who runs this process is an admin. Root always is one.
func WithCallerAsAdmin(configuration *apiv1.Configuration) *apiv1.Configuration {
	configuration = proto.CloneOf(configuration)
	uid := uint32(os.Geteuid())
	if uid != 0 && !slices.Contains(configuration.Settings.GetOperatorUids(), uid) {
		proto.Merge(configuration, &apiv1.Configuration{Settings: &apiv1.Settings{OperatorUids: []uint32{uid}}})
	}
	return configuration
}

// issueCertificates replaces whatever an interrupted run left: no other host has seen it.
func (s *setup) issueCertificates(ca *pki.CA, clusterName string) (err error) {
	if ca == nil {
		if ca, err = pki.NewCA(clusterName); err != nil {
			return err
		}
	}
	controller, err := s.issueIdentity(ca, rpc.RoleController, s.certificateHosts())
	if err != nil {
		return err
	}
	agent, err := s.issueIdentity(ca, rpc.RoleNode, nil)
	if err != nil {
		return err
	}
	if err := ca.Save(s.controller.TLSDir()); err != nil {
		return err
	}
	if err := controller.Save(s.controller.TLSDir()); err != nil {
		return err
	}
	return agent.Save(s.agent.TLSDir())
}

func (s *setup) startFirstHost(ctx context.Context, record *InitRecord) error {
	if err := s.host.Start(ctx, hostctl.Controller); err != nil {
		return err
	}
	if !record.Finished { // later the operator may have changed the host's trust
		err := s.await(ctx, hostctl.Controller, func(ctx context.Context) error {
			const requireTrust = true
			return enroll.RegisterController(ctx, s.controller.LocalAddress(), s.controller.TLSDir(), s.agent.TLSDir(), requireTrust)
		})
		if err != nil {
			return err
		}
	}
	if err := s.host.Start(ctx, hostctl.Agent); err != nil {
		return err
	}
	api, err := enroll.DialAsController(s.controller.LocalAddress(), s.controller.TLSDir())
	if err != nil {
		return err
	}
	defer api.Close()
	if _, err := s.awaitVote(ctx, api); err != nil {
		return err
	}
	_, err = s.awaitAgent(ctx)
	return err
}

// issueIdentity makes a key and a certificate for this host, with the lifetime that a joining host gets by default.
func (s *setup) issueIdentity(ca *pki.CA, role rpc.Role, hosts []string) (*pki.Identity, error) {
	key, err := pki.NewHostKey()
	if err != nil {
		return nil, err
	}
	return s.certifyKey(ca, key, role, hosts)
}

func (s *setup) certifyKey(ca *pki.CA, key *pki.HostKey, role rpc.Role, hosts []string) (*pki.Identity, error) {
	request, err := key.CSR()
	if err != nil {
		return nil, err
	}
	certificate, err := ca.Sign(request, pki.Subject{Name: s.settings.Name, Role: role, Hosts: hosts})
	if err != nil {
		return nil, err
	}
	return pki.NewIdentity(ca.PEM(), certificate, key.PEM())
}
