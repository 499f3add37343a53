package dev

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// An agent that finds the directory "imitated" in its own reads its network ports there instead of in sysfs, and the faults of its
// declared GPUs.

const mostLinks = 16

func (c *Cluster) imitatedDir(node string) string { return filepath.Join(c.dir, node, "imitated") }

func (c *Cluster) portDir(node string, link int) string {
	return filepath.Join(c.imitatedDir(node), "infiniband", fmt.Sprint("mlx5_", link), "ports", "1")
}

func (c *Cluster) declareDevices(node string, links int) error {
	if err := os.MkdirAll(c.imitatedDir(node), 0o755); err != nil {
		return fmt.Errorf("declare the devices of %s: %w", node, err)
	}
	for link := range links {
		dir := c.portDir(node, link)
		err := os.MkdirAll(dir, 0o755)
		err = errors.Join(err, writeWord(dir, "link_layer", "InfiniBand"), writeWord(dir, "rate", "400 Gb/sec (4X NDR)"), setPort(dir, true))
		if err != nil {
			return fmt.Errorf("declare the links of %s: %w", node, err)
		}
	}
	return nil
}

func writeWord(dir, name, word string) error {
	return atomicfile.Write(filepath.Join(dir, name), []byte(word+"\n"), 0o644)
}

func setPort(dir string, isUp bool) error {
	if isUp {
		return errors.Join(writeWord(dir, "phys_state", "5: LinkUp"), writeWord(dir, "state", "4: ACTIVE"))
	}
	return errors.Join(writeWord(dir, "phys_state", "2: Polling"), writeWord(dir, "state", "1: DOWN"))
}

func (c *Cluster) checkImitates(node string) error {
	if _, err := os.Stat(c.imitatedDir(node)); err != nil || node != filepath.Base(node) {
		return fmt.Errorf("%s is no node with declared devices: name a fixed node, such as n2", node)
	}
	return nil
}

// BreakLink takes one of a node's declared links down.
func (c *Cluster) BreakLink(node string, link int) error {
	if err := c.checkImitates(node); err != nil {
		return err
	}
	if _, err := os.Stat(c.portDir(node, link)); err != nil {
		return fmt.Errorf("%s has no link %d: links count from 0, and `muster dev up --links N` declares them", node, link)
	}
	return setPort(c.portDir(node, link), false)
}

// BreakGPU lets one of a node's declared GPUs fall off the bus.
func (c *Cluster) BreakGPU(node string, gpu int) error {
	s, _, err := c.load("c1")
	if err = errors.Join(err, c.checkImitates(node)); err != nil {
		return err
	}
	if gpu < 0 || gpu >= s.GPUs {
		return fmt.Errorf("%s has no GPU %d: it has %d, which count from 0", node, gpu, s.GPUs)
	}
	broken, _ := os.ReadFile(filepath.Join(c.imitatedDir(node), "broken-gpus")) // It is missing at first.
	return writeWord(c.imitatedDir(node), "broken-gpus", fmt.Sprint(string(broken), gpu))
}

// Mend repairs all links and GPUs of a node.
func (c *Cluster) Mend(node string) error {
	if err := c.checkImitates(node); err != nil {
		return err
	}
	err := os.RemoveAll(filepath.Join(c.imitatedDir(node), "broken-gpus"))
	for link := range mostLinks {
		if _, missing := os.Stat(c.portDir(node, link)); missing == nil {
			err = errors.Join(err, setPort(c.portDir(node, link), true))
		}
	}
	return err
}
