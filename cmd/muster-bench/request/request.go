package request

// Command is the first argument of muster-bench. The second is a Request.
const Command = "run"

// Request says what to measure and how to print the report.
type Request struct {
	// JSON prints the report as JSON instead of text.
	JSON bool
	// Benchmarks are run unless Comparison or Growth is set.
	Benchmarks Benchmarks
	Comparison *Comparison
	Growth     *Growth
}

// Benchmarks has the arguments and flags of `muster bench`.
type Benchmarks struct {
	// Names are the benchmarks to run; empty means all.
	Names []string
	// Repeat is the number of runs of each; default 3.
	Repeat int
	// Bin is the directory of the programs; empty means that of the running one.
	Bin string
	// Clients is how many callers submit at a time; default 256.
	Clients int
	// Seconds is how long one run of "submit" lasts; default 5.
	Seconds int
	// Pending is how many jobs "list" puts in the queue; default 100,000.
	Pending int
	// Jobs is how many job records "backup" backs up and restores, and "queue" submits; default 1,000,000.
	Jobs int
	// Archived is how many finished jobs "history" stores; default 5,000,000.
	Archived int
	// Minutes is how long "steady" loads the cluster; default 10.
	Minutes int
	// Nodes is over how many declared nodes "wide" launches; default 1,000.
	Nodes int
	// BatchNodes is over how many the script of "wide" calls srun; default 500, at most Nodes.
	BatchNodes int
	// Simulated makes the nodes of "wide" simulated agents.
	Simulated bool
	// Agents is how many virtual agents "agents" runs; default 10,000.
	Agents int
	// Idle leaves the nodes of "agents" without jobs.
	Idle bool
	// Stretch multiplies the lease and the timeouts of simulated agents, which divides the rate of Syncs; default 1.
	Stretch int
	// Ranks is how many tasks write in "output"; default 64.
	Ranks int
	// Bytes is how much each of them writes, such as 100M; default 100M.
	Bytes string
	// Screenshots is a directory in which "console" saves a PNG of each page; empty means none.
	Screenshots string
}

// Comparison has the arguments and flags of `muster bench slurm`.
type Comparison struct {
	// Rows are the names of the rows to measure; empty means all.
	Rows []string
	// Rounds is how often each cluster is started and measured.
	Rounds int
	// Quick does a small amount of each work, to check the setup.
	Quick bool
	// Bin is the directory of Muster's programs; empty means that of the running program.
	Bin string
	// SlurmPath lists the directories of Slurm's and munge's programs, like PATH.
	SlurmPath string
}

// Growth has the arguments and flags of `muster bench growth`.
type Growth struct {
	// Cases are the names of the cases to measure; empty means all.
	Cases []string
	// Seed decides the inputs.
	Seed uint16
	// Scale, above 0 and at most 1, multiplies the size of every case.
	Scale float64
	// Repeat is how often each case runs at each size.
	Repeat int
	// Slurm measures Slurm too.
	Slurm bool
	// Bin and SlurmPath are as in Comparison.
	Bin, SlurmPath string
}
