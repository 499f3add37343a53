// Package jobreport derives what people are told about a job from the API's answers: why an attempt failed, what work was lost, where
// the time went, and what the job asked for. The muster command and the web console both use it, so that they agree.
//
// It makes no calls and reads no clock. Its texts may contain users' text, which the caller makes safe for its medium.
//
// It is not meant for other programs.
package jobreport
