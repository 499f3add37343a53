// Package callstream carries many unary calls of one procedure over one HTTP/2 stream.
//
// An HTTP request costs both sides more CPU than a submission itself does. On a call stream a call is one small frame in each
// direction, and frames that are ready at the same time share a packet. Calls stay independent: each has its own headers,
// deadline, cancellation and result, passes the server's interceptors, and is answered when it is done.
//
// The stream is a POST to the procedure's path plus PathSuffix, with a user's bearer token. Any status but 200 means that the
// caller uses ordinary requests, which is also what controllers of older releases answer. Both bodies are sequences of frames.
// Numbers are varints, and a frame or string is preceded by its length:
//
//	call    id, kind 1, timeout in ms or 0, message                        (with the headers of the call before)
//	call    id, kind 2, timeout in ms or 0, n, n pairs of strings, message (with these headers)
//	cancel  id, kind 0
//	result  id, code, the leader's address, message                        (an ErrorDetail if the code is not 0)
//
// A change of this format needs a new PathSuffix.
package callstream
