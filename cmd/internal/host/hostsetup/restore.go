package hostsetup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/archive/export"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// restoreFile lies in the controller's directory from the first change of a restore until its last.
const restoreFile = "restore.json"

// RestoreOptions describe the restore of a backup on this host.
type RestoreOptions struct {
	Settings hostctl.Settings
	// Backup has been verified; Location is where it came from.
	Backup   *backup.Contents
	Location string
	// CopyHistory writes the history that the backup has. It is too large to be part of Backup.
	CopyHistory func(io.Writer) error
	// CAKeyPEM is the CA's key, for a backup that lacks it.
	CAKeyPEM []byte
	// RunJobs makes the host a compute node. It is one in any case if the backup has a node of its name.
	RunJobs bool
	// JobIDsAbove is replica.Restoration.JobIDsAbove.
	JobIDsAbove uint32
	// Confirm is called before the host's state is replaced or the feature level is raised. An error stops the restore.
	Confirm func() error
	// Progress gets the report and a line for each step.
	Progress io.Writer
	// Finish is called with a client of the running controller.
	Finish func(ctx context.Context, api *client.Client) error
}

// restoreRecord lets a repeated Restore finish an interrupted one, instead of refusing the cluster that it has started.
type restoreRecord struct {
	// Digest is that of the backup's state.
	Digest string `json:"digest"`
	// FormerMember is the id that the directory had before; another id shows that the state has been written.
	FormerMember string `json:"former_member"`
	// Outcome is nil if the run was interrupted before it could be saved.
	Outcome *disaster.Outcome `json:"outcome"`
}

// Restore makes this host the only controller of the cluster in a backup, and starts the daemons. It changes nothing until every
// check has passed.
func Restore(ctx context.Context, host *hostctl.Host, o RestoreOptions) (*disaster.Outcome, error) {
	s, end, err := begin(host, o.Settings, o.Progress)
	if err != nil {
		return nil, err
	}
	defer end()
	state := o.Backup.Machine.Publish()
	s.settings.Login = !o.RunJobs && state.NodeByName(s.settings.Name) == nil
	if err := s.plan(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return nil, err
	}
	record := s.readRestoreRecord()
	isWritten := record.Digest == o.Backup.Manifest.Digest && replica.MemberID(s.controller.Dir) != record.FormerMember
	if isWritten {
		s.say("The backup has been restored here already; finishing.")
	} else if record, err = s.install(ctx, o, state); err != nil {
		return nil, err
	}
	if err := s.startRestored(ctx, disaster.NamesInUse(state, s.settings.Name), o.Finish); err != nil {
		return nil, fmt.Errorf("the state is restored, but the host is not fully set up; repeat this command once the cause is fixed: %w", err)
	}
	s.warnOfHostLimits()
	return record.Outcome, os.Remove(filepath.Join(s.controller.Dir, restoreFile))
}

// install checks the host and the cluster, and then writes certificates, configuration and state.
func (s *setup) install(ctx context.Context, o RestoreOptions, state *fsm.View) (restoreRecord, error) {
	ca, err := s.chooseCA(ctx, o, state)
	if err != nil {
		return restoreRecord{}, err
	}
	if err := s.checkClusterIsDown(ctx, ca, state); err != nil {
		return restoreRecord{}, err
	}
	if err := s.host.Check(ctx, s.settings, hostctl.Controller, hostctl.Agent); err != nil {
		return restoreRecord{}, err
	}
	member, err := s.describeController(ctx, state)
	if err != nil {
		return restoreRecord{}, err
	}
	restoration := replica.Restoration{Dir: s.controller.Dir, Member: member, Source: o.Location, JobIDsAbove: o.JobIDsAbove}
	if err := replica.CheckRestorable(state, restoration); err != nil {
		return restoreRecord{}, err
	}
	s.say("Backup:     %s", o.Location)
	disaster.WriteLoss(s.progress, state, restoration)
	s.reportCA(ctx, ca, state)
	record := restoreRecord{Digest: o.Backup.Manifest.Digest, FormerMember: replica.MemberID(s.controller.Dir)}
	if record.FormerMember != "" {
		s.say("Set aside:  the state in %s, which may be newer; `muster cluster recover` continues from it instead", s.controller.Dir)
	}
	if record.FormerMember != "" || disaster.RaisesLevel(state) {
		if err := o.Confirm(); err != nil {
			return record, err
		}
	}

	if err := s.host.Stop(ctx, hostctl.Controller); err != nil {
		return record, err
	}
	if err := s.saveRestoreRecord(record); err != nil {
		return record, err
	}
	if err := s.installCertificates(ctx, ca); err != nil {
		return record, err
	}
	if err := s.writeConfigs(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return record, err
	}
	if backup.HasHistory(state) {
		s.say("Copying the job history; the controller imports it once it runs.")
		if err := export.WriteSeed(s.controller.Dir, o.CopyHistory); err != nil {
			return record, fmt.Errorf("copy the job history to %s: %w", export.Dir(s.controller.Dir), err)
		}
	}
	restored, err := replica.Restore(o.Backup.Machine, restoration)
	if err != nil {
		return record, err
	}
	record.Outcome = disaster.OutcomeOf(restored)
	record.Outcome.Write(s.progress)
	return record, s.saveRestoreRecord(record)
}

func (s *setup) checkClusterIsDown(ctx context.Context, ca *pki.CA, state *fsm.View) error {
	// A controller refuses a new key under a name that it knows.
	visitor, err := ca.Issue("restore-"+rand.Text(), rpc.RoleController)
	if err != nil {
		return err
	}
	prober := disaster.NewProber(visitor)
	defer prober.Close()
	addresses := slices.Concat([]string{s.controller.LocalAddress()}, s.controller.Controllers, s.agent.Controllers)
	return errors.Join(disaster.CheckNoneServes(prober.FindControllers(ctx, state, addresses...)), ctx.Err())
}

// describeController finds the addresses that the controller will advertise. If it chooses others, it records those itself.
func (s *setup) describeController(ctx context.Context, state *fsm.View) (*apiv1.Member, error) {
	var peers []string
	for member := range state.Members() {
		peers = append(peers, member.ApiAddress)
	}
	api, err := hostaddress.Advertised(ctx, cmp.Or(s.controller.Advertise, s.controller.Listen), peers)
	if err != nil {
		return nil, fmt.Errorf("%w; give --address", err)
	}
	raft := cmp.Or(s.controller.RaftAdvertise, s.controller.Raft)
	if host, port, _ := net.SplitHostPort(raft); hostaddress.IsWildcard(host) {
		host, _, _ = net.SplitHostPort(api)
		raft = net.JoinHostPort(host, port)
	}
	return &apiv1.Member{Name: s.settings.Name, ApiAddress: api, RaftAddress: raft, Version: version.Version}, nil
}

// installCertificates keeps the agent's certificate if it is from the CA, so that an agent with running jobs is not disturbed. The
// controller's is always new: if the host's name was once removed, agents accept only a certificate from after that.
func (s *setup) installCertificates(ctx context.Context, ca *pki.CA) error {
	key, err := s.chooseControllerKey(ca)
	if err != nil {
		return err
	}
	controller, err := s.certifyKey(ca, key, rpc.RoleController, s.certificateHosts())
	if err != nil {
		return err
	}
	if err := controller.Save(s.controller.TLSDir()); err != nil {
		return err
	}
	if err := ca.Save(s.controller.TLSDir()); err != nil {
		return err
	}
	if s.hasCertificateFrom(s.agent, ca) {
		return nil
	}
	agent, err := s.issueIdentity(ca, rpc.RoleNode, nil)
	if err != nil {
		return err
	}
	if err := s.host.Stop(ctx, hostctl.Agent); err != nil {
		return err
	}
	return agent.Save(s.agent.TLSDir())
}

// chooseControllerKey keeps a key that the CA has certified. A pod derives its key from a secret, and must find the same key
// registered after it loses its volume.
func (s *setup) chooseControllerKey(ca *pki.CA) (*pki.HostKey, error) {
	if !s.hasCertificateFrom(s.controller, ca) {
		return pki.NewHostKey()
	}
	keyPEM, err := os.ReadFile(filepath.Join(s.controller.TLSDir(), "key.pem"))
	if err != nil {
		return nil, fmt.Errorf("read the controller's key: %w", err)
	}
	if key, err := pki.ParseHostKey(keyPEM); err == nil {
		return key, nil
	}
	return pki.NewHostKey() // the site made a key of a type that Muster does not certify
}

func (s *setup) hasCertificateFrom(config hostctl.Config, ca *pki.CA) bool {
	identity := loadIdentity(config)
	if identity == nil || identity.Name() != s.settings.Name || !trusts(identity, ca) {
		return false
	}
	if _, err := pki.NewIdentity(ca.PEM(), identity.CertPEM, identity.KeyPEM); err != nil {
		return false // The host stopped during a rotation, and its certificate is from the retired CA.
	}
	return time.Now().Before(identity.Certificate.Leaf.NotAfter)
}

func (s *setup) readRestoreRecord() restoreRecord {
	var record restoreRecord
	data, err := os.ReadFile(filepath.Join(s.controller.Dir, restoreFile))
	if errors.Is(err, fs.ErrNotExist) || json.Unmarshal(data, &record) != nil {
		return restoreRecord{}
	}
	return record
}

func (s *setup) saveRestoreRecord(record restoreRecord) error {
	return saveRecord(filepath.Join(s.controller.Dir, restoreFile), record)
}

// startRestored starts the daemons of a host whose controller continues a cluster alone, and says what the cluster waits for.
func (s *setup) startRestored(ctx context.Context, namesInUse []string, finish func(context.Context, *client.Client) error) error {
	if err := s.host.Start(ctx, hostctl.Controller); err != nil {
		return err
	}
	address := s.controller.LocalAddress()
	err := s.await(ctx, hostctl.Controller, func(ctx context.Context) error {
		const requireTrust = false // the restored policy stays
		return enroll.RegisterController(ctx, address, s.controller.TLSDir(), s.agent.TLSDir(), requireTrust)
	})
	if err != nil {
		return err
	}
	api, err := enroll.DialAsController(address, s.controller.TLSDir())
	if err != nil {
		return err
	}
	defer api.Close()
	if _, err := s.awaitVote(ctx, api); err != nil {
		return err
	}
	if err := s.host.Start(ctx, hostctl.Agent); err != nil {
		return err
	}
	if _, err := s.awaitAgent(ctx); err != nil {
		return err
	}
	s.reportSettling(ctx, api)
	for _, name := range namesInUse {
		s.say("Host %s is also a node. If it is lost, run `muster nodes fenced %[1]s --reason TEXT` and `muster hosts remove %[1]s` before it joins again.", name)
	}
	s.say("One controller tolerates no failure: join two more, and then take a backup.")
	return finish(ctx, api)
}

// settleWait is how long the command waits to report that placement has resumed. Agents that run report within seconds.
const settleWait = 8 * time.Second

func (s *setup) reportSettling(ctx context.Context, api *client.Client) {
	var scheduler *apiv1.SchedulerStatus
	for deadline := time.Now().Add(settleWait); scheduler.GetPasses() == 0 && time.Now().Before(deadline) && ctx.Err() == nil; {
		time.Sleep(pollInterval)
		cluster, _ := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{}) // only for the report
		scheduler = cluster.GetScheduler()
	}
	if scheduler.GetPasses() > 0 {
		s.say("Every known node has reported, and jobs start again.")
	}
	for _, alarm := range scheduler.GetAlarms() {
		s.say("Warning: %s.", alarm)
	}
}
