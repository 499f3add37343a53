package rpc

// Bounds of calls.
const (
	// MaxRequestBytes bounds one request message. It fits a script and an environment with room to spare.
	MaxRequestBytes = 16 << 20
	// MaxResponseBytes bounds one response message, as clients accept it. It fits a page of full jobs.
	MaxResponseBytes = 64 << 20
	// MaxUserCalls bounds the calls of users that one controller or agent serves at the same time, and so their memory.
	MaxUserCalls = 8192
	// UserShare divides MaxUserCalls into what one user may have who is no operator, so that one user's watches cannot lock others out.
	UserShare = 4
	// MaxJobsPerSubmit bounds the jobs of one SubmitJobs, so that it takes under a second.
	MaxJobsPerSubmit = 1000
	// MaxScriptBytes bounds a batch script.
	MaxScriptBytes = 4 << 20
	// MaxEnvironmentBytes bounds an environment.
	MaxEnvironmentBytes = 1 << 20
	// MaxBlobPieceBytes bounds a piece of a blob that is stored by one command, so that it fits a log entry.
	MaxBlobPieceBytes = 192 << 10
	// MaxPageSize bounds the items of one page of a list, to about 4 MB and 30 ms; 0 in a request means this.
	MaxPageSize = 10_000
)

// LeaderHeader is the response header in which a controller names the API address of the leader, if it knows it.
const LeaderHeader = "Muster-Leader"
