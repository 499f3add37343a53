package hostrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/rpc"
)

// defaultClusterName is for a cluster file that names no cluster.
const defaultClusterName = "muster"

// ControllerOptions describe a controller.
type ControllerOptions struct {
	Options
	// Controllers are the DNS names of all controllers, each with an optional port. The first founds the cluster.
	Controllers []string
	// SecretsDir has the CA and the seeds.
	SecretsDir string
	// ClusterFile is the path of the cluster's configuration; empty means one partition with all nodes.
	ClusterFile string
	// TLSNames are further DNS names or IP addresses under which clients reach any controller, such as a load balancer's.
	TLSNames []string
	// Release is the Helm release of the controller's pod; empty outside the chart.
	Release string
	// Maintenance prepares the host but starts no daemon.
	Maintenance bool
}

// controllerHost is a runner with a controller and a login agent.
type controllerHost struct {
	*runner
	options ControllerOptions
	// isRevoked is set if the cluster has refused the first keys of this controller.
	isRevoked bool
	// isFirst is set on the controller that founds the cluster.
	isFirst           bool
	controller, agent hostctl.Config
}

// RunController runs a controller until ctx ends or a daemon exits.
func RunController(ctx context.Context, host *hostctl.Host, o ControllerOptions) error {
	runOnce := func(isRevoked bool) error {
		return run(ctx, host, o.Options, func(ctx context.Context, r *runner) error {
			c := &controllerHost{runner: r, options: o, isRevoked: isRevoked}
			return c.serve(ctx)
		})
	}
	err := runOnce(false)
	if errors.Is(err, errKeyRevoked) {
		return runOnce(true)
	}
	return err
}

func (c *controllerHost) serve(ctx context.Context) error {
	loginSeed, err := readSeed(c.options.SecretsDir, loginSeedFile)
	if err != nil {
		return err
	}
	if err := c.configure(ctx); err != nil {
		return err
	}
	if err := c.issueCertificates(); err != nil {
		return err
	}
	if c.options.Maintenance {
		c.idleForMaintenance(ctx)
		return nil
	}
	if c.isRevoked {
		if err := c.retry(ctx, "register this host again", c.enrollAgain); err != nil {
			return err
		}
	}
	if err := certifyNames(c.controller.TLSDir(), c.settings, c.options.TLSNames); err != nil {
		// Muster's own clients check no such name, so the cluster works without it.
		c.log.Error("the certificate lacks names of --tls-names; clients that use them will refuse it", "error", err)
	}
	flags, err := c.prepareBootstrap(ctx)
	if err != nil {
		return err
	}
	controller, err := c.startDaemon(hostctl.Controller, flags...)
	if err != nil {
		return err
	}
	agent, err := c.startDaemon(hostctl.Agent) // at once, so that commands can diagnose a cluster without a quorum
	if err != nil {
		return err
	}
	c.probes.setReadiness(fmt.Errorf("waiting to found or join the cluster with %s", strings.Join(c.options.Controllers, ", ")))
	c.background.Go(func() { c.watchForRevocation(ctx) })
	if err := controller.awaitReady(ctx); err != nil {
		return err
	}
	if err := c.enterService(ctx, agent); err != nil {
		return err
	}
	c.background.Go(func() { c.recordFounding(ctx) })
	c.background.Go(func() { c.keepTokens(ctx, enroll.Login, loginSeed) })
	c.background.Go(func() { c.keepNodeTokens(ctx) })
	c.watchController(ctx)
	return nil
}

// configure finds this controller in the list and writes the daemons' configuration.
func (c *controllerHost) configure(ctx context.Context) (err error) {
	list := controllerList(c.options.Controllers)
	if err := list.check(); err != nil {
		return err
	}
	if err := checkTLSNames(c.options.TLSNames); err != nil {
		return err
	}
	own := list.indexOf(c.settings.Name)
	if own < 0 {
		return fmt.Errorf("no entry of --controllers begins with this host's name, %s: add it, or give --name", c.settings.Name)
	}
	c.isFirst = own == 0
	c.settings.Address = cmp.Or(c.settings.Address, hostOf(list[own]))
	c.settings.Controllers = slices.Delete(list.addresses(c.settings.APIPort), own, own+1)
	c.settings.Login = true
	if err := c.writeConfigs(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return err
	}
	if c.controller, err = c.host.ReadConfig(hostctl.Controller); err != nil {
		return err
	}
	c.agent, err = c.host.ReadConfig(hostctl.Agent)
	return err
}

// issueCertificates leaves a member's certificates alone: the daemons renew them, and follow a rotation of the CA. Those of a
// controller that has not joined are replaced, because they may be from a CA that was rotated away.
func (c *controllerHost) issueCertificates() error {
	isMember := hostsetup.HasJoinedCluster(c.controller)
	needsController := !isMember || !hasCertificate(c.controller)
	needsAgent := !isMember || !hasCertificate(c.agent)
	if !needsController && !needsAgent {
		return nil
	}
	ca, err := readCA(c.options.SecretsDir)
	if err != nil {
		return err
	}
	keys, err := readSeed(c.options.SecretsDir, controllerSeedFile)
	if err != nil {
		return err
	}
	if needsAgent {
		if err := os.MkdirAll(c.agent.Dir, 0o755); err != nil { // users reach the socket through it
			return err
		}
		if err := issueCertificate(ca, keys, pki.Subject{Name: c.settings.Name, Role: rpc.RoleNode}, c.agent.TLSDir()); err != nil {
			return err
		}
	}
	if !needsController {
		return nil
	}
	if err := ca.Save(c.controller.TLSDir()); err != nil {
		return err
	}
	subject := pki.Subject{Name: c.settings.Name, Role: rpc.RoleController, Hosts: []string{c.settings.Address}}
	return issueCertificate(ca, keys, subject, c.controller.TLSDir())
}

func hasCertificate(config hostctl.Config) bool {
	_, err := pki.Load(config.TLSDir())
	return err == nil
}

func issueCertificate(ca *pki.CA, keys seed, subject pki.Subject, tlsDir string) error {
	key, err := keys.deriveKey(string(subject.Role), subject.Name)
	if err != nil {
		return err
	}
	request, err := key.CSR()
	if err != nil {
		return err
	}
	certificate, err := ca.Sign(request, subject)
	if err != nil {
		return err
	}
	identity, err := pki.NewIdentity(ca.PEM(), certificate, key.PEM())
	if err != nil {
		return err
	}
	return identity.Save(tlsDir)
}

// prepareBootstrap returns the flags with which the controller may found the cluster. The controller itself first asks all
// controllers of `join` whether one exists. A member does not read the cluster file here, so a mistake in it stops no restart.
func (c *controllerHost) prepareBootstrap(ctx context.Context) ([]string, error) {
	if !c.isFirst || hostsetup.HasJoinedCluster(c.controller) {
		return nil, nil
	}
	if may, err := c.mayFound(ctx); !may {
		return nil, err
	}
	configuration := hostsetup.DefaultConfiguration(defaultClusterName)
	if c.options.ClusterFile != "" {
		file, err := clusterfile.Load(c.options.ClusterFile, os.Stdin)
		if err != nil {
			return nil, err
		}
		if configuration, err = file.Configuration(configuration); err != nil {
			return nil, err
		}
	}
	text, err := protojson.Marshal(hostsetup.WithCallerAsAdmin(configuration))
	if err != nil {
		return nil, err
	}
	path := filepath.Join(c.host.Layout.RunDir(), "bootstrap.json")
	return []string{"--bootstrap", path}, atomicfile.Write(path, text, 0o600)
}

// enterService registers the host, waits for its agent and begins to follow the cluster file. The first controller also sets the
// cluster up.
func (c *controllerHost) enterService(ctx context.Context, agent *daemon) error {
	c.probes.setReadiness(errNoQuorum)
	err := c.retry(ctx, "register this host", func(ctx context.Context) error {
		requireTrust := c.isFirst // ignored for a known host; a controller that is added later must not undo an operator's choice
		return enroll.RegisterController(ctx, c.controller.LocalAddress(), c.controller.TLSDir(), c.agent.TLSDir(), requireTrust)
	})
	if err != nil {
		return err
	}
	if err := agent.awaitReady(ctx); err != nil {
		return err
	}
	if c.isFirst {
		if err := c.setUpCluster(ctx); err != nil {
			return err
		}
	}
	c.followClusterFile(ctx)
	return nil
}
