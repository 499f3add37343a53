// Package turnstile keeps a crowd of goroutines from delaying Raft's heartbeats.
//
// rpc/server paces TLS handshakes and the connections of agents with it, and agents the Syncs that are woken together. It never holds a turn while the caller works.
package turnstile
