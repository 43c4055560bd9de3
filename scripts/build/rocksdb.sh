#!/usr/bin/env bash
# Prints the directory of librocksdb.a in the user's cache, after fetching or compiling the library if it is not there yet.
#
# usage: scripts/build/rocksdb.sh [--where] [TARGET]
#
# On x86-64 it tries conda-forge's build first (prebuilt_rocksdb.sh). It compiles if that fails, with ROCKSDB_COMPILE=1,
# and if TARGET, CXX, CXXFLAGS or AR asks for a particular build.
#
# The sources and flags are those of the crate librocksdb-sys. Its own build compiles each file alone, and so parses the
# same headers 343 times; here one unit includes up to 43 files. One library serves all profiles and clones: its key is
# the version, the flags and the compiler. CXX, CXXFLAGS and AR are honoured, and CARGO_BUILD_JOBS limits the jobs.
# TARGET is Rust's name of the platform that CXX compiles for. --where prints the directory and compiles nothing.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
    echo "rocksdb: $*" >&2
    exit 1
}

only_where=no
if [ "${1:-}" = --where ]; then
    only_where=yes
    shift
fi
target=${1:-$(rustc -vV | sed -n 's/^host: //p')}
windows=
case $target in
    *-linux-*) ;;
    *-windows-gnu) windows=scripts/build/rocksdb_windows.cc ;;
    *) fail "this script is for Linux, not for $target; there, plain cargo compiles RocksDB" ;;
esac

read -ra compiler <<< "${CXX:-c++}"
read -ra own_flags <<< "${CXXFLAGS:-}"
flags=(-std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW)
if [ -n "$windows" ]; then
    flags+=(-DOS_WIN -D_MBCS -DWIN64 -DNOMINMAX -DROCKSDB_WINDOWS_UTF8_FILENAMES)
else
    flags+=(
        -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
        -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
    )
fi
case $target in
    x86_64-* | aarch64-* | powerpc64* | riscv64* | s390x-* | loongarch64-*) flags+=(-DHAVE_UINT128_EXTENSION) ;;
    *) flags+=(-D_FILE_OFFSET_BITS=64 -D_LARGEFILE64_SOURCE=1) ;;
esac
flags+=("${own_flags[@]}")

locked_version() { sed -n "/^name = \"$1\"\$/{n;s/^version = \"\(.*\)\"\$/\1/p}" Cargo.lock; }

version=$(locked_version librocksdb-sys)
# The macros say which compiler it is, which C and C++ libraries it has, and which processor it compiles for.
macros=$("${compiler[@]}" "${flags[@]}" -x c++ -E -dM - <<< '#include <version>' | LC_ALL=C sort) ||
    fail "'${compiler[*]}' is no C++20 compiler; install g++ 11 or newer, or set CXX"
key=$(printf '%s\n' "$target" "$(locked_version lz4-sys)" "${flags[*]}" "$macros" | cat - ${windows:+"$windows"} | sha256sum | cut -c 1-16)
cache=$(realpath -ms "${XDG_CACHE_HOME:-$HOME/.cache}/hearth/rocksdb")
library=$cache/${version#*+}-${target%%-*}-$key

prebuilt=
case ${ROCKSDB_COMPILE:-0} in
    1 | [Tt]rue | TRUE) ;;
    0 | [Ff]alse | FALSE)
        recipe=scripts/build/prebuilt_rocksdb.sh
        if [[ $target = x86_64-*-linux-gnu && -z ${1:-}${CXX:-}${CXXFLAGS:-}${AR:-} ]] && grep -qF "(rocksdb=${version#*+}=" $recipe; then
            prebuilt=$library-conda-$(cksum < $recipe | cut -d ' ' -f 1)
        fi
        ;;
    *) fail "ROCKSDB_COMPILE is '$ROCKSDB_COMPILE'; give 1 to compile RocksDB, or 0 to allow a prebuilt one" ;;
esac

exit_if_cached() {
    local folder
    for folder in ${prebuilt:+"$prebuilt"} "$library"; do
        [ ! -s "$folder/librocksdb.a" ] || exec echo "$folder"
    done
}

exit_if_cached
[ $only_where = no ] || exec echo "$library"
mkdir -p "$library" || fail "cannot create $library; set XDG_CACHE_HOME to a directory that you may write to"
exec 9> "$library/lock"
if ! flock --nonblock 9; then
    echo "RocksDB: waiting for another build, which prepares it" >&2
    flock 9
fi
exit_if_cached

metadata=$(cargo metadata --locked --format-version 1 --filter-platform "$target")
crate_dir() { grep -oE "\"manifest_path\":\"[^\"]*/$1(-[0-9][^/\"]*)?/Cargo.toml\"" <<< "$metadata" | cut -d '"' -f 4 | sed 's|/Cargo.toml$||'; }
sources=$(crate_dir librocksdb-sys) || fail "cargo does not know the crate librocksdb-sys"
lz4=$(crate_dir lz4-sys) || fail "cargo does not know the crate lz4-sys"

if [ -n "$prebuilt" ]; then
    mkdir -p "$prebuilt"
    if $recipe "$prebuilt" "$sources" "$lz4" > "$prebuilt/log" 2>&1 9>&-; then
        echo "RocksDB: using conda-forge's build of ${version#*+}; ROCKSDB_COMPILE=1 compiles it instead" >&2
        exec echo "$prebuilt"
    fi
    echo "RocksDB: not using conda-forge's build: $(tail -n 1 "$prebuilt/log") ($prebuilt/log)" >&2
fi

includes=(-I "$sources/rocksdb/include" -I "$sources/rocksdb" -I "$sources/rocksdb/third-party/gtest-1.8.1/fused-src"
    -I "$lz4/liblz4/lib" -I "$sources")
# The crate has a finished build_version.cc, in place of the one that RocksDB's Makefile generates.
mapfile -t files < <(grep -vx util/build_version.cc "$sources/rocksdb_lib_sources.txt" | sed -n 's|^.|rocksdb/&|p')
files+=(build_version.cc)
include='#include "%s"\n'
if [ -n "$windows" ]; then
    mapfile -t files < <(printf '%s\n' "${files[@]}" | grep -vE '/(port|env|fs|io)_posix\.cc$')
    # An earlier file of the unit may have included windows.h, whose macro has the name of a method.
    include="#undef GetFreeSpace\n$include"
fi

# In MB: what is free on the machine, or the limit of this process's control group or of one above it.
memory() {
    local least group limit
    least=$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo)
    group=$(sed -n 's/^0:://p' /proc/self/cgroup)
    while :; do
        limit=$(cat "/sys/fs/cgroup$group/memory.max" /sys/fs/cgroup/memory/memory.limit_in_bytes 2> /dev/null | head -n 1) || true
        if [[ $limit =~ ^[0-9]+$ ]] && [ $((limit >> 20)) -lt "$least" ]; then least=$((limit >> 20)); fi
        [ -n "$group" ] || break
        group=${group%/*}
    done
    echo "$least"
}

# Larger units take less time in all, and more memory each. With many cores, smaller ones keep all of them busy.
cores=${CARGO_BUILD_JOBS:-}
[[ $cores =~ ^[1-9][0-9]*$ ]] || cores=$(nproc)
megabytes=${HEARTH_BUILD_MEMORY:-$(memory)}
[[ $megabytes =~ ^[0-9]+$ ]] || fail "HEARTH_BUILD_MEMORY is '$megabytes'; give a number of megabytes, such as 4000"
for choice in 43:2300 22:1700 11:1300; do
    size=${choice%:*}
    jobs=$((megabytes / ${choice#*:}))
    [ "$jobs" -lt "$cores" ] || [ $((size * cores)) -gt $((${#files[@]} + size)) ] || break
done
jobs=$((jobs < 1 ? 1 : jobs > cores ? cores : jobs))

# A build that was interrupted goes on with the units that it finished.
objects=$library/units-of-$size
mkdir -p "$objects"

# Compiles some files as one unit. If that fails, for lack of memory or because two files use one name, it compiles
# each half alone.
compile() { # the index of the first file, the number of files
    local first=$1 count=$2 unit=$objects/$1-$2
    [ ! -e "$unit.o" ] || return 0
    if [ ! -e "$unit.split" ]; then
        # shellcheck disable=SC2059 # the format is one of the two above
        printf "$include" "${files[@]:first:count}" > "$unit.cc"
        if "${compiler[@]}" "${flags[@]}" "${includes[@]}" -c "$unit.cc" -o "$unit.partial.obj" 2> "$unit.log"; then
            mv "$unit.partial.obj" "$unit.o"
            return
        elif [ "$count" = 1 ]; then
            tail -n 20 "$unit.log" >&2
            fail "cannot compile ${files[first]} with '${compiler[*]}'; all messages are in $unit.log"
        fi
        touch "$unit.split"
    fi
    compile "$first" $((count / 2))
    compile $((first + count / 2)) $((count - count / 2))
}

running=()
finished=0
units=$(((${#files[@]} + size - 1) / size))
# Not `wait -n`, which fails if bash has already forgotten the units that ended before it was called.
await_one() {
    local index
    while :; do
        for index in "${!running[@]}"; do
            ! kill -0 "${running[index]}" 2> /dev/null || continue
            wait "${running[index]}" || exit
            unset 'running[index]'
            finished=$((finished + 1))
            echo "RocksDB: $finished of $units units after $SECONDS s" >&2
            return
        done
        sleep 0.1
    done
}

# Each unit has a process group, so that its compiler ends with this script.
end_units() {
    local unit
    for unit in $(jobs -p); do kill -- "-$unit" 2> /dev/null || true; done
}
trap end_units EXIT
trap 'exit 130' INT TERM HUP
echo "RocksDB: compiling ${#files[@]} files in $units units, $jobs at a time, once for all builds, into $library" >&2
for ((first = 0; first < ${#files[@]}; first += size)); do
    [ ${#running[@]} -lt $jobs ] || await_one
    left=$((${#files[@]} - first))
    set -m
    compile $first $((left < size ? left : size)) < /dev/null 9>&- &
    set +m
    running+=($!)
done
while [ ${#running[@]} -gt 0 ]; do await_one; done
if [ -n "$windows" ]; then
    # Alone, because other files declare functions with the names of Windows' own.
    files+=("$PWD/$windows")
    compile $((${#files[@]} - 1)) 1
fi

read -ra archiver <<< "${AR:-ar}"
rm -f "$library/partial.a"
"${archiver[@]}" rcsD "$library/partial.a" "$objects"/*.o
sync "$library/partial.a"
mv "$library/partial.a" "$library/librocksdb.a"
rm -rf "$library"/units-of-*
echo "$library"
