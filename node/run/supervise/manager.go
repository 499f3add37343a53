package supervise

import (
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"strings"

	"github.com/muster-hpc/muster/node/run/pmi"
	"github.com/muster-hpc/muster/node/run/pmix"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"golang.org/x/sys/unix"
)

// managerFD is the descriptor at which a task finds its connection to the process manager: those before it may have a use
// until the program is executed.
const managerFD = 6

// withManager adds a task's connection to the process manager to the descriptors that it gets; 0 if it has none.
func withManager(files []uintptr, fd int) []uintptr {
	if fd == 0 {
		return files
	}
	for len(files) < managerFD {
		files = append(files, ^uintptr(0)) // closed
	}
	return append(files, uintptr(fd))
}

// manager is the process manager of the MPI processes among the step's tasks. Only the loop uses it; what runs beside the
// loop reports through acts. A nil manager is that of a step without one, and does nothing.
type manager struct {
	s    *supervisor
	plan *supervisorv1.ProcessManager
	// listener is where the children in the step's tree connect; nil if there are none, or once member has it.
	listener net.Listener
	port     uint32
	// conns are the server's ends of the tasks' connections, until the server has them.
	conns []net.Conn
	// parent and width are this node's place in the step's tree, as the start said.
	parent string
	width  uint32
	// server and member are nil before the start; member also on a node that is alone.
	server *pmi.Server
	member *pmi.Member
	// pmix is nil if the step has no PMIx server.
	pmix *pmix.Server
	// acts gets the end of the step, for the loop.
	acts chan func()
	// codes are the exit codes with which tasks aborted.
	codes map[uint32]uint32
	// heard gets a value when all that the tasks said was heard; nil before their last process ended. silent: it came.
	heard  chan struct{}
	silent bool
	// closed is closed when everything beside the loop has ended; nil before close.
	closed chan struct{}
}

// manage prepares the process manager: a connection for each task, and a listener if other nodes are to connect.
func (s *supervisor) manage(p *prepared) *fault {
	plan := s.plan.GetProcessManager()
	if plan == nil {
		return nil
	}
	m := &manager{s: s, plan: plan, acts: make(chan func(), 1), codes: make(map[uint32]uint32)}
	s.mpi = m
	if err := m.listenForPMIx(); err != nil {
		return &fault{sentence: fmt.Sprintf("The PMIx server cannot listen on the loopback interface: %s.", errnoText(err))}
	}
	if err := m.connectTasks(p); err != nil {
		return &fault{sentence: fmt.Sprintf("The connection of a task to the process manager cannot be made: %s.", errnoText(err))}
	}
	if !m.hasChildren(plan.GetTreeWidth()) {
		return nil
	}
	var err error
	if m.listener, err = net.Listen("tcp", net.JoinHostPort(plan.GetListen(), "0")); err != nil && plan.GetListen() != "" {
		s.log.Warn("the process manager listens at all addresses", "instead_of", plan.GetListen(), "error", err)
		m.listener, err = net.Listen("tcp", ":0")
	}
	if err != nil {
		return &fault{sentence: fmt.Sprintf("The process manager cannot listen for the step's other nodes: %s.", errnoText(err))}
	}
	m.port = uint32(m.listener.Addr().(*net.TCPAddr).Port)
	return nil
}

// hasChildren reports whether other nodes connect to this one in a tree of that width.
func (m *manager) hasChildren(width uint32) bool {
	return m.plan.GetNodes() > 1 && len(pmi.NewTree(m.plan.GetNodes(), width).Children(int(m.plan.GetNode()))) > 0
}

// connectTasks gives each task a PMI connection, if the step or the site asked for PMI. The connection serves one MPICH program, so a
// task that runs two in a row works only without it.
func (m *manager) connectTasks(p *prepared) error {
	defaultIsPMIx := m.plan.GetPmix() != nil
	if m.plan.GetOnDemand() && (defaultIsPMIx || m.plan.GetSize() == 1) {
		return nil
	}
	for i := range m.s.tasks {
		if err := m.connect(p, i); err != nil {
			return err
		}
	}
	return nil
}

// connect makes the connection of the i-th task.
func (m *manager) connect(p *prepared, i int) error {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	p.inputs = append(p.inputs, fds[1]) // closed when the task has it
	p.tasks[i].manager = fds[1]
	end := os.NewFile(uintptr(fds[0]), "pmi")
	conn, err := net.FileConn(end)
	_ = end.Close() // conn has a copy
	if err != nil {
		return err
	}
	m.conns = append(m.conns, conn)
	return nil
}

// done returns the channel of acts; nil, which blocks, for a step without a manager.
func (m *manager) done() <-chan func() {
	if m == nil {
		return nil
	}
	return m.acts
}

// told returns the port at which other nodes connect; 0 if they do not.
func (m *manager) told() uint32 {
	if m == nil {
		return 0
	}
	return m.port
}

// preparedWidth returns the width of the tree for which this node is ready; 0 if it is ready only for a star.
func (m *manager) preparedWidth() uint32 {
	if m == nil {
		return 0
	}
	return m.plan.GetTreeWidth()
}

// meet notes this node's place in the step's tree.
func (m *manager) meet(start *supervisorv1.Start) {
	if m != nil {
		m.parent, m.width = start.GetPmiRoot(), start.GetPmiWidth()
	}
}

// fail reports to the loop that the step cannot go on; what comes after that changes nothing.
func (m *manager) fail(f pmi.Failure) {
	select {
	case m.acts <- func() { m.s.failed(f) }:
	default:
	}
}

// begin serves the tasks; they are executed next.
func (m *manager) begin() {
	if m == nil {
		return
	}
	if err := m.joinTree(); err != nil {
		m.fail(pmi.Failure{Rank: -1, Sentence: "the MPI processes cannot exchange their addresses: " + err.Error()})
	}
	nodes := pmi.NewShared(m.member, m.pmix != nil, liftMemoryLimit)
	if m.pmix != nil {
		m.pmix.Start(nodes)
	}
	if len(m.conns) == 0 {
		return
	}
	ranks := m.ranks()
	m.server = pmi.NewServer(pmi.Config{
		JobID: m.jobID(), Size: int(m.plan.GetSize()), Universe: int(m.plan.GetUniverseSize()), Ranks: ranks,
		Mapping: m.plan.GetMapping(), Exchange: nodes, End: m.fail, Log: m.s.log,
	})
	for i, conn := range m.conns {
		m.server.Serve(ranks[i], conn)
	}
	m.conns = nil
}

// liftMemoryLimit makes room for all addresses of the step: what the runtime is given for a step without MPI is not enough.
func liftMemoryLimit() {
	debug.SetGCPercent(100)
	debug.SetMemoryLimit(1 << 62)
}

// ranks returns those of this node's tasks.
func (m *manager) ranks() []uint32 {
	var ranks []uint32
	for _, t := range m.s.tasks {
		ranks = append(ranks, t.plan.GetRank())
	}
	return ranks
}

// joinTree connects the step's nodes, or prepares to do so at the first use.
func (m *manager) joinTree() error {
	if m.plan.GetNodes() < 2 {
		return nil
	}
	if m.listener != nil && !m.hasChildren(m.width) {
		_ = m.listener.Close() // another node was not ready for the tree, so the step has a star
		m.listener = nil
	}
	c := pmi.MemberConfig{
		Key: m.plan.GetKey(), Tree: pmi.NewTree(m.plan.GetNodes(), m.width), Node: int(m.plan.GetNode()),
		Parent: m.parent, Listener: m.listener, OnDemand: m.plan.GetOnDemand(),
		Name: m.name, End: m.fail, Times: pmi.DefaultTimes, Log: m.s.log,
	}
	if m.pmix != nil {
		c.Relayed = m.pmix.Relayed
	}
	member, err := pmi.NewMember(c)
	if err != nil {
		return err
	}
	m.listener, m.member = nil, member
	member.Start()
	return nil
}

// jobID is the step's number without the attempt, as Slurm names it.
func (m *manager) jobID() string {
	part := strings.Split(m.s.plan.GetLabel(), ".") // job.attempt.step
	if len(part) != 3 {
		return "0.0"
	}
	return part[0] + "." + part[2]
}

// name is that of a node by its index.
func (m *manager) name(node int) string {
	names, err := notation.Expand(m.plan.GetNodeList())
	if err != nil || node < 0 || node >= len(names) {
		return fmt.Sprintf("number %d of the step", node)
	}
	return names[node]
}

// environment returns the variables that a task needs beside those of its plan.
func (m *manager) environment(t *task, more []string) []string {
	if m == nil {
		return more
	}
	var env []string
	if m.server != nil {
		env = m.server.Environment(t.plan.GetRank(), managerFD)
	}
	if m.pmix != nil {
		env = append(env, m.pmixEnvironment(t.plan.GetRank())...)
	}
	return append(env, more...)
}

// ended notes the end of a task. One that asked for the end of the step has the exit code that it gave then, even if it
// was ended before it could leave with it.
func (m *manager) ended(t *task, exit *apiv1.TaskExit) {
	if m == nil {
		return
	}
	if code := m.codes[t.plan.GetRank()]; code != 0 && exit.GetSignal() != 0 {
		exit.Code, exit.Signal = code, 0
	}
	if m.server != nil {
		m.server.Left(t.plan.GetRank())
	}
	if m.member != nil && m.pmix != nil {
		m.member.Left(int(t.plan.GetRank()))
	}
	if m.s.ending {
		return // the task's end is no news
	}
	if m.pmix != nil {
		m.pmix.TaskEnded(t.plan.GetRank())
	}
	hasFailed := exit.GetCode() != 0 || exit.GetSignal() != 0
	if m.member != nil && hasFailed {
		m.member.NoteFailedTask()
	}
}

// hears reports whether something that the tasks said may not have been heard, now that none of their processes is left. The
// loop is woken when it was.
func (m *manager) hears() bool {
	if m == nil || m.silent {
		return false
	}
	if m.heard == nil {
		m.heard = make(chan struct{}, 1)
		go func() {
			if m.server != nil {
				m.server.Hear()
			}
			if m.pmix != nil {
				m.pmix.Hear()
			}
			m.heard <- struct{}{}
		}()
	}
	return true
}

// hearing returns the channel that gets a value when all was heard; nil, which blocks, while nobody waits for it.
func (m *manager) hearing() <-chan struct{} {
	if m == nil {
		return nil
	}
	return m.heard
}

// quiet takes what the tasks said last.
func (m *manager) quiet() {
	m.silent = true
	select {
	case act := <-m.acts:
		act()
	default:
	}
}

// failed ends a step whose MPI processes cannot go on.
func (s *supervisor) failed(f pmi.Failure) {
	if f.Code != 0 && f.Rank >= 0 {
		s.mpi.codes[uint32(f.Rank)] = uint32(f.Code)
	}
	if s.ending || s.over() {
		return
	}
	if s.maySave() { // A rank has left at the SIGTERM, and others may be saving.
		s.period.mpiFailure = &f
		return
	}
	s.log.Warn("the MPI processes cannot continue", "why", f.Sentence, "remote", f.Remote)
	public := withoutAbortMessage(f)
	sentence, line := strings.ToUpper(public[:1])+public[1:]+".", ""
	s.say(sentence)
	if !f.Remote { // the node that found it says it to the user, once, and to the controllers: the exchange may have ended on other nodes
		s.reason, line = sentence, s.voice()+f.Sentence
	}
	s.end(s.grace(), line)
}

// withoutAbortMessage describes a failure without the text that an aborting task gave. That text is output: it goes to the task's
// standard error, and not into the job's record, which other users read.
func withoutAbortMessage(f pmi.Failure) string {
	if f.Code == 0 {
		return f.Sentence
	}
	return fmt.Sprintf("task %d aborted the step with exit code %d", f.Rank, f.Code)
}

// close ends what runs beside the loop, without waiting.
func (m *manager) close() {
	if m == nil || m.closed != nil {
		return
	}
	m.closed = make(chan struct{})
	m.stopPMIx()
	if m.listener != nil {
		_ = m.listener.Close() // nobody was to come
	}
	for _, conn := range m.conns {
		_ = conn.Close() // no task has the other end
	}
	go func() {
		defer close(m.closed)
		if m.member != nil {
			m.member.Close() // tells the other nodes
		}
		if m.server != nil {
			m.server.Close()
		}
		if m.pmix != nil {
			m.pmix.Close()
		}
	}()
}

// gone is closed when what close ends has ended: the other nodes know, too. nil if nothing is to end.
func (m *manager) gone() <-chan struct{} {
	if m == nil {
		return nil
	}
	return m.closed
}
