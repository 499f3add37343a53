// Package stored opens the data that each release has written, with today's programs.
//
// A fixture, testdata/RELEASE.tar.zst, holds real files of one release and the answers that its API gave about them:
//
//	dev/c1          a controller's directory: the Raft log, a snapshot, and from level 8 the job history
//	backup.mbak     a backup of that cluster, from level 8
//	dev/n1          an agent's directory, with the end of a job that the controller has not seen, from level 12
//	run.muster      the run directory of `muster start`, with an unfinished script, from level 10
//	answers/*.json  requests, and the release's responses
//
// The tests open each as an operator would, repeat the requests, and expect every value of every response again.
// They build no release. To add the fixture of the programs in bin, run this as root:
//
//	go test -tags integration ./e2e/controllers/stored -record RELEASE
//
// Recording and opening run in namespaces with their own network, host name and /tmp, and with a fixed environment. The keys in a
// fixture were made for it and protect nothing. Its certificates and retention times last for more than a century.
// A released fixture is never recorded again.
package stored
