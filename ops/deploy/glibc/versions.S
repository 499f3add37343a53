// Lets a program that is linked against a new glibc start with an old one.
//
// glibc 2.32 and 2.34 moved the functions of libpthread and libdl into libc. They gave each a new symbol version, which the linker
// prefers, and kept the first version as another name of the same code. build.sh passes --wrap for each function below, so that
// its calls arrive here and go on to the first version.

#if defined(__x86_64__)
#define JUMP(target) jmp target@PLT
#define FIRST_VERSION GLIBC_2.2.5
#define DLINFO_VERSION GLIBC_2.3.3
#elif defined(__aarch64__)
#define JUMP(target) b target
#define FIRST_VERSION GLIBC_2.17
#define DLINFO_VERSION GLIBC_2.17
#endif

.macro pin name, version=FIRST_VERSION
	.symver first_\name, \name@\version
	.globl __wrap_\name
	.hidden __wrap_\name
	.type __wrap_\name, %function
__wrap_\name:
	JUMP(first_\name)
.endm

.text

// With the start-up code of glibc 2.34, an older glibc runs the constructors of libraries, but not those of the program itself.
// Go needs none, and Muster's C code must not add any.
pin __libc_start_main

pin dlclose
pin dlerror
pin dlinfo, DLINFO_VERSION
pin dlopen
pin dlsym
pin pthread_attr_getstack
pin pthread_attr_getstacksize
pin pthread_create
pin pthread_getattr_np
pin pthread_key_create
pin pthread_setspecific
pin pthread_sigmask

// Without this section the linker would make the stack executable.
.section .note.GNU-stack, "", %progbits
