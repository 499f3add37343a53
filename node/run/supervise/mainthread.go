package supervise

// mainThread runs functions on the process's first thread. Children are forked there: their parent-death signal follows the forking
// thread, and only the first one certainly lives as long as the process.
//
// The loop itself is not bound to that thread, because each wake-up of a bound goroutine costs two context switches.
type mainThread chan func()

// serve runs loop in a goroutine, and the functions that loop passes to call. It must be called from the main goroutine.
func (m mainThread) serve(loop func() error) (err error) {
	go func() {
		defer close(m)
		err = loop()
	}()
	for f := range m {
		f()
	}
	return err
}

// call returns when f has run on the first thread. So f may use the loop's state.
func (m mainThread) call(f func()) {
	done := make(chan struct{})
	m <- func() {
		f()
		close(done)
	}
	<-done
}
