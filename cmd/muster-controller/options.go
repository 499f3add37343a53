package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/daemon/consoleport"
	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonlog"
	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxJobIDsAbove leaves about 300 million job ids.
const maxJobIDsAbove = 4_000_000_000

// options are the flags.
type options struct {
	dir, name           string
	listen, advertise   string
	raft, raftAdvertise string
	metricsListen       string
	bootstrap           *apiv1.Configuration
	jobIDsAbove         uint64
	join                []string
	timing              replica.Timing
	log                 daemonlog.Options
	console             consoleport.Options
	// skipIndex is the log entry of the verb "skip".
	skipIndex uint64
	// otherLogs are the ends of the other voters' logs by member id, for the verb "raise-level".
	otherLogs map[string]replica.LogPosition
	// file has the options that were set, by flag or by --config.
	file *daemonconfig.Options
}

// parse reads the flags for a verb and says what is wrong with them. If they ask for help, it writes the verb's page to help and
// returns flag.ErrHelp.
func parse(verb string, args []string, help io.Writer) (_ *options, err error) {
	o := &options{}
	flags := flag.NewFlagSet(strings.TrimSpace("muster-controller "+verb), flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&o.dir, "dir", "", "data `directory`, with the certificates in tls/")
	flags.StringVar(&o.name, "name", "", "`name` of this controller, as in its certificate")
	flags.StringVar(&o.listen, "listen", "", "`HOST:PORT` to serve the API on, for users, agents and other controllers")
	flags.StringVar(&o.advertise, "advertise", "", "API `HOST:PORT` to advertise (default: --listen, or the detected address of this host\n"+
		"if that names all interfaces)")
	flags.StringVar(&o.raft, "raft", "", "`HOST:PORT` to listen on for Raft traffic")
	flags.StringVar(&o.raftAdvertise, "raft-advertise", "", "Raft `HOST:PORT` to advertise (default: --raft, with the host of --advertise if it\n"+
		"names all interfaces)")
	flags.StringVar(&o.metricsListen, "metrics-listen", "", metrics.ListenUsage)
	o.console.AddFlags(flags)
	bootstrap := flags.String("bootstrap", "", "bootstrap a new cluster with the configuration in this JSON `file`; ignored if this controller\n"+
		"or a controller in --join already belongs to a cluster")
	flags.Uint64Var(&o.jobIDsAbove, "job-ids-above", 0, "with --bootstrap: job ids begin above this `number`")
	flags.Var((*daemonconfig.CommaList)(&o.join), "join", "join the cluster of the controllers at `HOST:PORT[,…]`; ignored if this controller is already a member")
	timing := flags.String("timing", "production", "timeout `profile`: production, or development for faster leader failover")
	if err := o.log.AddFlags(flags); err != nil {
		return nil, fmt.Errorf("%w: %w", errUsage, err)
	}
	o.file = daemonconfig.Attach(flags)
	if verb == "skip" {
		flags.Uint64Var(&o.skipIndex, "index", 0, "`index` of the log entry to skip")
	}
	var others daemonconfig.CommaList
	if verb == "raise-level" {
		flags.Var(&others, "others", "the ends of the other voters' logs, as `ID=TERM:INDEX[,…]`")
	}
	err = flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		printHelp(help, verb, flags)
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w: see `%s --help`", errUsage, err, flags.Name())
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: only flags are accepted", flags.Arg(0))
	}
	if err := o.file.Load(); err != nil {
		return nil, err
	}
	defer func() { err = o.file.Locate(err) }()
	if o.dir == "" {
		return nil, errors.New("--dir (the data directory) is required")
	}
	switch *timing {
	case "production":
		o.timing = replica.Production()
	case "development":
		o.timing = replica.Development()
	default:
		return nil, fmt.Errorf("invalid --timing %q: use production or development", *timing)
	}
	if verb == "skip" && o.skipIndex == 0 {
		return nil, errors.New("--index is required: the controller's log names the entry that can't be applied")
	}
	if o.otherLogs, err = parseLogPositions(others); err != nil {
		return nil, fmt.Errorf("--others: %w", err)
	}
	if verb == "verify" || verb == "skip" || verb == "raise-level" || verb == "rejoin" && o.name == "" {
		return o, nil
	}
	for _, need := range []struct{ name, value string }{{"name", o.name}, {"listen", o.listen}, {"raft", o.raft}} {
		if need.value == "" {
			return nil, fmt.Errorf("--%s is required", need.name)
		}
	}
	for _, address := range []struct{ name, value string }{
		{"listen", o.listen}, {"raft", o.raft}, {"advertise", o.advertise}, {"raft-advertise", o.raftAdvertise},
		{"metrics-listen", o.metricsListen},
	} {
		if address.value != "" && !hostaddress.IsHostPort(address.value) {
			return nil, fmt.Errorf("--%s %q is not HOST:PORT", address.name, address.value)
		}
	}
	if err := o.console.Check(); err != nil {
		return nil, err
	}
	if verb == "rejoin" && *bootstrap != "" {
		return nil, errors.New("rejoin joins an existing cluster: omit --bootstrap")
	}
	if verb == "rejoin" && len(o.join) == 0 {
		return nil, errors.New("rejoin needs --join with the address of a running controller, or only --dir")
	}
	if o.jobIDsAbove > maxJobIDsAbove {
		return nil, fmt.Errorf("--job-ids-above must be at most %d", uint64(maxJobIDsAbove))
	}
	if *bootstrap != "" {
		if o.bootstrap, err = readConfiguration(*bootstrap); err != nil {
			return nil, fmt.Errorf("--bootstrap: %w", err)
		}
	}
	for _, address := range o.join {
		if !hostaddress.IsHostPort(address) {
			return nil, fmt.Errorf("--join: %q is not HOST:PORT", address)
		}
	}
	return o, nil
}

func readConfiguration(path string) (*apiv1.Configuration, error) {
	configuration, err := config.Load(path)
	if err != nil {
		return nil, err
	}
	if refusal := clusterconfig.CheckConfiguration(configuration); refusal != nil {
		return nil, fmt.Errorf("the configuration in %s: %s", path, refusal.GetSentence())
	}
	return configuration, nil
}
