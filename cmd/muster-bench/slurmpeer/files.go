package slurmpeer

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

const (
	controllerHost    = "ctl"
	controllerAddress = "127.0.0.11"
	// firstFixedPort is below the ports that the kernel gives to outgoing connections.
	firstFixedPort = 6817
)

// slurmConf sets only what a cluster of declared nodes on one machine needs.
const slurmConf = `ClusterName=peer
SlurmctldHost=%[2]s(%[3]s)
SlurmctldPort=%[4]d
SlurmUser=root
AuthInfo=socket=%[1]s/munge.sock
StateSaveLocation=%[1]s/state
SlurmdSpoolDir=%[1]s/spool.%%n
SlurmctldPidFile=%[1]s/ctl.pid
SlurmdPidFile=%[1]s/%%n.pid
SlurmctldLogFile=%[1]s/ctl.log
SlurmdLogFile=%[1]s/%%n.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
MpiDefault=none
SlurmdParameters=config_overrides
GresTypes=gpu
PropagateResourceLimits=NONE
`

// ports are those of slurmctld and slurmdbd.
type ports struct{ controller, accounting int }

func nodeName(node int) string { return fmt.Sprintf("n%d", node) }

func writeFiles(config Config) (p ports, err error) {
	dir := config.Dir
	write := func(name, content string, mode os.FileMode) error {
		return os.WriteFile(filepath.Join(dir, name), []byte(content), mode)
	}
	lastPort := firstFixedPort - 1
	choosePort := func() (int, error) {
		if config.OwnNetwork {
			lastPort++
			return lastPort, nil
		}
		addresses, err := subprocess.FreeAddresses(1)
		if err != nil {
			return 0, err
		}
		return int(netip.MustParseAddrPort(addresses[0]).Port()), nil
	}
	if p.controller, err = choosePort(); err != nil {
		return p, err
	}
	conf := fmt.Sprintf(slurmConf, dir, controllerHost, controllerAddress, p.controller)
	if !config.OwnNetwork {
		conf += "CommunicationParameters=NoCtldInAddrAny,NoInAddrAny\n"
	}
	hosts := fmt.Sprintf("127.0.0.1 localhost\n%s %s\n%s %s\n", controllerAddress, controllerHost, accountingAddress, accountingHost)
	for node := 1; node <= config.Nodes; node++ {
		address := fmt.Sprintf("127.0.1.%d", node)
		port, err := choosePort()
		if err != nil {
			return p, err
		}
		hosts += fmt.Sprintf("%s %s\n", address, nodeName(node))
		conf += fmt.Sprintf("NodeName=%s NodeAddr=%s Port=%d CPUs=%d RealMemory=%d Gres=gpu:h100:%d %s\n",
			nodeName(node), address, port, config.CPUs, config.MemoryMB, config.GPUs, config.NodeSettings)
	}
	if config.Accounting {
		if p.accounting, err = choosePort(); err != nil {
			return p, err
		}
		conf += fmt.Sprintf(accountingSettings, dir, accountingAddress, p.accounting)
		if err := write("slurmdbd.conf", fmt.Sprintf(slurmdbdConf, dir, accountingHost, accountingAddress, p.accounting), 0o600); err != nil {
			return p, err
		}
	}
	// slurmd wants a character device for each GPU: these are copies of /dev/null.
	for gpu := range config.GPUs {
		if err := unix.Mknod(fmt.Sprintf("%s/nvidia%d", dir, gpu), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))); err != nil {
			return p, fmt.Errorf("create the device file of a declared GPU: %w", err)
		}
	}
	return p, errors.Join(
		write("slurm.conf", conf+config.Settings, 0o644),
		write("gres.conf", fmt.Sprintf("AutoDetect=off\nName=gpu Type=h100 File=%s/nvidia[0-%d]\n", dir, config.GPUs-1), 0o644),
		// No cgroup is used, but slurmd 24.11 loads a plugin for them anyway, and that for version 2 would ask the machine's systemd for a scope.
		write("cgroup.conf", "CgroupPlugin=cgroup/v1\n", 0o644),
		write("hosts", hosts, 0o644),
		write("munge.key", rand.Text()+rand.Text(), 0o600),
	)
}
