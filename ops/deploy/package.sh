#!/usr/bin/env bash
# Usage: package.sh DIST
#
# Builds packages and SHA256SUMS in the directory DIST. `make package` runs it at the top of the repository, and sets GO, VERSION,
# LDFLAGS, PGO, ARCHS and FORMATS. docs/operator/install.md describes the other variables.
set -euo pipefail
umask 022

fail() {
  echo "make package: $*" >&2
  exit 1
}

declare -A machines=([amd64]=x86_64 [arm64]=aarch64)
static_programs=(./cmd/muster ./cmd/muster-{controller,agent,supervisor,container,slurm,srun,bench})
# The packages run with this glibc, which is that of RHEL 8.
oldest_glibc=2.28
native_arch=$($GO env GOHOSTARCH)

# c_compiler ARCH prints the compiler for muster-gpu and muster-pmix.
c_compiler() {
  local variable=CC_$1
  if [[ ${!variable:-} ]]; then
    echo "${!variable}"
  elif [[ $1 == "$native_arch" ]]; then
    $GO env CC
  else
    echo "${machines[$1]}-linux-gnu-gcc"
  fi
}

check_arguments() {
  local arch format compiler
  [[ ${ARCHS// /} && ${FORMATS// /} ]] || fail "ARCHS and FORMATS must not be empty"
  for format in $FORMATS; do
    [[ $format =~ ^(deb|rpm|tar\.gz)$ ]] || fail "unknown format $format; FORMATS takes deb, rpm and tar.gz"
  done
  command -v readelf >/dev/null || fail "readelf is needed to check the programs; install binutils"
  for arch in $ARCHS; do
    [[ ${machines[$arch]:-} ]] || fail "unknown architecture $arch; ARCHS takes amd64 and arm64"
    compiler=$(c_compiler "$arch")
    command -v "${compiler%% *}" >/dev/null ||
      fail "muster-gpu needs the C compiler $compiler to see GPUs on $arch. Install it (Debian: crossbuild-essential-$arch, or gcc" \
        "for this machine's own architecture), name another in CC_$arch, or leave $arch out of ARCHS"
  done
}

# build_static ARCH PACKAGE... builds into $work/ARCH/bin.
build_static() {
  CGO_ENABLED=0 GOOS=linux GOARCH=$1 $GO build -trimpath -pgo="${PGO:-off}" -ldflags "$LDFLAGS" -o "$work/$1/bin/" "${@:2}"
}

build_programs() {
  GOARCH=$1 CC=$(c_compiler "$1") ops/deploy/glibc/build.sh "$work/$1/bin"
  ops/deploy/glibc/check.sh $oldest_glibc "$work/$1"/bin/muster-{gpu,pmix}
  build_static "$1" "${static_programs[@]}"
}

# lay_out ARCH PREFIX DESTDIR
lay_out() {
  NATIVE_BIN=$work/$native_arch/bin SLURM_LINKS=no ops/deploy/install.sh install "$work/$1/bin" "$2" "$3"
  cp "$work/THIRD-PARTY-LICENSES" "$3$2/share/doc/muster/"
}

build_archive() {
  local name=muster-$PACKAGE_VERSION-linux-$1 tree=$work/$1/archive
  lay_out "$1" /usr/local "$tree"
  mv "$tree/usr/local" "$tree/$name"
  cp -r --parents --no-preserve=mode examples/pytorch/*.* examples/train/data "$tree/$name/share/doc/muster/" # for a trial with `muster start`
  tar -C "$tree" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" | gzip -n >"$work/out/$name.tar.gz"
}

# run_nfpm CONFIGURATION FORMAT TREE. Paths in the configurations are relative to the tree.
run_nfpm() {
  ln -sfn "$PWD/ops/deploy/files" "$3/files"
  find "$3/usr" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
  (cd "$3" && "$nfpm" package --config "files/$1" --packager "$2" --target "$work/out/" >/dev/null)
}

# add_debian_files TREE PACKAGE adds what Debian's policy wants in every package.
add_debian_files() {
  local doc=$1/usr/share/doc/$2 author=$MAINTAINER
  [[ $author == *"<"* ]] || author+=" <>"
  mkdir -p "$doc"
  cp ops/deploy/files/copyright "$doc/"
  printf '%s (%s-1) unstable; urgency=medium\n\n  * Build of Muster %s.\n\n -- %s  %s\n' \
    "$2" "$PACKAGE_VERSION" "$VERSION" "$author" "$(date -uRd "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$doc/changelog.Debian.gz"
}

# build_main_package ARCH FORMAT
build_main_package() {
  local tree=$work/$1/$2
  if [[ $2 == deb ]]; then
    ZSH_VENDOR_DIR=vendor-completions lay_out "$1" /usr "$tree"
    add_debian_files "$tree" muster
  else
    lay_out "$1" /usr "$tree"
  fi
  ARCH=$1 GLIBC=$oldest_glibc run_nfpm muster.yaml "$2" "$tree"
}

# build_slurm_package FORMAT
build_slurm_package() {
  local tree=$work/slurm/$1 name
  mkdir -p "$tree"/usr/{bin,share/bash-completion/completions,share/man/man1}
  for name in $("$work/$native_arch/bin/muster" links --list); do
    ln -s muster-slurm "$tree/usr/bin/$name"
    ln -s "muster-$name.1.gz" "$tree/usr/share/man/man1/$name.1.gz"
    cp ops/deploy/files/slurm-completion.bash "$tree/usr/share/bash-completion/completions/$name"
  done
  ln -sfn muster-srun "$tree/usr/bin/srun"
  if [[ $1 == deb ]]; then add_debian_files "$tree" muster-slurm; fi
  run_nfpm muster-slurm.yaml "$1" "$tree"
}

check_arguments
mkdir -p "$1"
dist=$(cd "$1" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out"

: "${SOURCE_DATE_EPOCH:=$(git log -1 --format=%ct 2>/dev/null || date +%s)}"
: "${MAINTAINER:=The Muster authors}"
PACKAGE_VERSION=$(ops/deploy/version.sh "$VERSION" "$(date -ud "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)")
export SOURCE_DATE_EPOCH MAINTAINER PACKAGE_VERSION

# The completion scripts come from a muster that runs here.
if [[ " $ARCHS " != *" $native_arch "* ]]; then build_static "$native_arch" ./cmd/muster; fi
for arch in $ARCHS; do build_programs "$arch"; done
ops/deploy/licenses.sh >"$work/THIRD-PARTY-LICENSES"

for format in $FORMATS; do
  if [[ $format == tar.gz ]]; then
    for arch in $ARCHS; do build_archive "$arch"; done
    continue
  fi
  : "${nfpm:=$(CGO_ENABLED=0 $GO tool -modfile=ops/deploy/nfpm.mod -n nfpm)}"
  for arch in $ARCHS; do build_main_package "$arch" "$format"; done
  build_slurm_package "$format"
done

# The default directory holds one build, so that patterns such as muster_*.deb match one file. Another may be a site's archive.
if [[ $1 == bin/packages ]]; then rm -f "$dist"/muster*; fi
(cd "$work/out" && sha256sum -- * | tee "$dist/SHA256SUMS" && mv -- * "$dist/")
