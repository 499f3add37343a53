package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"

	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/ops/pki"
	"google.golang.org/protobuf/proto"
)

// ownProgram is the running program, which agents leave behind as their lease keeper. It is nil in tests that run agents in their own
// process: those have no keeper.
var ownProgram *standby.Program

// runKeeper is the whole process of a lease keeper, which a watchdog starts as "muster-keeper keeper --dir DIR". It returns the exit code.
func runKeeper(ctx context.Context, args []string, stderr io.Writer) int {
	if len(args) != 2 || args[0] != "--dir" {
		fmt.Fprintln(stderr, "muster-agent keeper: the lease keeper is started automatically while the agent is down; start the agent instead")
		return 2
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	err := keepNode(ctx, args[1], log)
	if err != nil && !errors.Is(err, node.ErrKeeperNotNeeded) {
		log.Error("the lease keeper failed", "err", err)
		return 1
	}
	log.Info("the lease keeper is exiting", "why", err)
	return 0
}

// keepNode stands in for the agent of a directory, with the configuration that the agent recorded.
func keepNode(ctx context.Context, dir string, log *slog.Logger) error {
	board, err := standby.InheritedBoard()
	if err != nil {
		return err
	}
	record, err := node.ReadKeeperRecord(dir)
	if err != nil {
		return err
	}
	identity, err := pki.Open(filepath.Join(dir, "tls"), record.GetSpec().GetName(), rpc.RoleNode)
	if err != nil {
		return err
	}
	listener, err := listenAsKeeper(ctx, record.GetListen())
	if err != nil {
		// The lease matters more than being reachable.
		log.Error("the lease keeper cannot listen: peers and srun will not reach it", "address", record.GetListen(), "err", err)
		if listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return fmt.Errorf("listen on any port: %w", err)
		}
	}
	defer listener.Close()
	d := declared{Name: record.GetSpec().GetName(), Cgroups: record.GetCgroups(), PrivateTmp: record.GetPrivateTmp()}
	groups, store := d.confinement(dir, proto.CloneOf(record.GetSpec())) // the recorded spec has its limitations already
	return runNode(ctx, identity, listener, nil, node.Config{
		Dir: dir, Spec: record.GetSpec(), BootID: record.GetBootId(), Addresses: record.GetControllers(), Commands: record.GetCommands(),
		Groups: groups, Private: store, BindCPUs: !record.GetSpec().GetDeclared(), Checkpoints: ledger.Disk{}, Log: log,
		Keeper: &node.Keeper{Board: board, GPUConditions: record.GetConditions()},
	})
}

// prepareKeeper reserves the keeper's port, enters it in the node's spec, and tells the agent how to leave a keeper behind. The port stays
// reserved until release is called.
func (d *declared) prepareKeeper(cfg *node.Config, supervisor string) (release func(), err error) {
	if ownProgram == nil {
		return func() {}, nil
	}
	port, err := d.reserveKeeperPort(cfg.Dir)
	if err != nil {
		return nil, err
	}
	if cfg.Spec.KeeperAddress, err = withPort(cfg.Spec.GetAgentAddress(), port.number); err != nil {
		port.release()
		return nil, err
	}
	cfg.KeeperSetup = &node.KeeperSetup{Supervisor: supervisor, Program: ownProgram, Unit: jobsUnit(), Record: &nodev1.KeeperRecord{
		Spec: cfg.Spec, BootId: cfg.BootID, Controllers: cfg.Addresses, Listen: port.address, Commands: cfg.Commands,
		Cgroups: d.Cgroups, PrivateTmp: d.PrivateTmp,
	}}
	// The installed program may be broken by the time a supervisor needs its witness.
	cfg.Witness = []string{filepath.Join(standby.Dir(cfg.Dir), standby.ProgramName), witnessVerb}
	cfg.Spec.DelaysFencing = true // That needs both the keeper and the witness.
	return port.release, nil
}
