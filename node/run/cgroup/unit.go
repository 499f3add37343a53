package cgroup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	// supervisorsGroup is the child of a Unit that has its processes, apart from tasks. muster-jobs.service names it too.
	supervisorsGroup = "supervisors"
	// systemdHierarchy is the hierarchy of version 1 by which systemd tracks the processes of units.
	systemdHierarchy = "name=systemd"
)

// Unit is a systemd unit with Delegate=yes that holds everything that must outlive the agent. It cannot be the agent's own
// unit: in version 2, systemd cannot start a process in a cgroup that has controllers enabled for its children.
//
// A nil Unit is valid and holds nothing.
type Unit struct {
	// path is the unit's cgroup, from the top of the hierarchies.
	path string
	// leaves are the directories of supervisorsGroup, in each hierarchy in which systemd made the unit's cgroup.
	leaves []string
}

// OpenUnit prepares the running unit with the given name, which must be in the same slice as this process's unit.
func (d Detection) OpenUnit(name string) (*Unit, error) {
	return d.openUnit(filepath.Join(filepath.Dir(d.ownUnitPath()), name))
}

// EnclosingUnit returns the Unit that this process was added to, or nil.
func (d Detection) EnclosingUnit() (*Unit, error) {
	own := d.ownUnitPath()
	if filepath.Base(own) != supervisorsGroup || filepath.Ext(filepath.Dir(own)) != ".service" {
		return nil, nil
	}
	return d.openUnit(filepath.Dir(own))
}

// ownUnitPath is this process's cgroup in the hierarchy by which systemd tracks it.
func (d Detection) ownUnitPath() string {
	d.Proc = cmp.Or(d.Proc, "/proc")
	own := d.own()
	return cmp.Or(own[systemdHierarchy], own[Unified])
}

func (d Detection) openUnit(path string) (*Unit, error) {
	d.Proc = cmp.Or(d.Proc, "/proc")
	mounts, err := d.mounts(systemdHierarchy)
	if err != nil {
		return nil, err
	}
	unit := &Unit{path: path}
	for _, mount := range mounts {
		dir := filepath.Join(mount, path)
		leaf := filepath.Join(dir, supervisorsGroup)
		if !exists(dir, "cgroup.procs") || slices.Contains(unit.leaves, leaf) {
			continue
		}
		if err := vacate(dir, supervisorsGroup); err != nil {
			return nil, err
		}
		unit.leaves = append(unit.leaves, leaf)
	}
	if len(unit.leaves) == 0 {
		return nil, fmt.Errorf("there is no cgroup %s; the unit must be running, in the same slice as the agent", path)
	}
	return unit, nil
}

// Add moves a process into the unit. A process that has exited is no error.
func (u *Unit) Add(pid int) error {
	if u == nil {
		return nil
	}
	for _, leaf := range u.leaves {
		if err := write(leaf, "cgroup.procs", strconv.Itoa(pid)); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return nil
}

// findFormer returns the other places of version 2 in which an earlier agent may have left jobs of the node: the top of the
// hierarchy, and the cgroup of a service that was delegated to that agent.
func (h *Hierarchy) findFormer(mount, node string) []*Hierarchy {
	services, _ := filepath.Glob(filepath.Join(mount, "system.slice", "*.service")) // the pattern is valid
	var former []*Hierarchy
	for _, parent := range append(services, mount) {
		root := filepath.Join(parent, "muster", node)
		if root != h.roots[Unified] && isOwnDir(root) {
			former = append(former, &Hierarchy{version: V2, roots: map[string]string{Unified: root}})
		}
	}
	return former
}

// isOwnDir keeps a cgroup that was delegated to another user from being taken for the agent's.
func isOwnDir(dir string) bool {
	var stat unix.Stat_t
	return unix.Lstat(dir, &stat) == nil && int(stat.Uid) == os.Geteuid()
}

// OfJob returns the hierarchy that has the cgroups of an attempt. That is h, unless an earlier agent started the attempt in
// another place: all steps of an attempt share its limits, so they stay together.
func (h *Hierarchy) OfJob(job, attempt uint32) *Hierarchy {
	for _, former := range h.former {
		if exists(former.roots[Unified], Name{Job: job, Attempt: attempt}.path()) {
			return former
		}
	}
	return h
}
