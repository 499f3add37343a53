// Package container makes the container of a step from an unpacked image. It is the part of muster-container that the supervisor starts,
// and it always runs as the job's user.
//
// The container is a set of namespaces. Its tasks are children of the supervisor, which enter the namespaces before they execute, so
// signals, exit codes, terminals and cgroups work as they do for other tasks. Four processes take part:
//
//	run    (Run)    prepares the layer and the OCI bundle, then keeps the namespaces open until the supervisor releases them
//	mount  (Mount)  in new user and mount namespaces, mounts the overlay and executes the OCI runtime
//	init   (Init)   is the runtime's container process; it makes the root read-only and starts hold
//	hold   (Hold)   exists in the tasks' namespaces until run has opened them
//
// The tasks' user namespace is nested in the runtime's. That gives the user their own uid, which runc cannot do with a single id, and
// it locks the mounts: not even --container-remap-root can make a read-only mount writable.
//
// With enroot or Apptainer (site.go), mount executes announce (Announce), and run holds its namespaces. The site's
// runtime starts in them, with the overlay as its root directory, and executes a second announce, whose namespaces
// are the tasks'. No process of the runtime stays.
//
// Invariants:
//   - Nothing writes to the image: it is the lower layer of an overlay.
//   - Paths of the image are resolved within its root, whatever its symbolic links say.
//   - The work does not depend on the size of the image, unless a site's runtime gets a copy because the node allows no overlay.
//
// Protocol of run: standard input has a ContainerRequest. Standard output is a socket, which gets one ContainerReady frame. Any byte
// from the socket asks for the export of --container-save; its end releases the container. Standard error is the user's.
package container
