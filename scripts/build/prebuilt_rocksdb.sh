#!/usr/bin/env bash
# Makes DIRECTORY/librocksdb.a from conda-forge's RocksDB for x86-64. scripts/build/rocksdb.sh calls it, and compiles
# RocksDB if it fails. Its last line of output then gives the reason.
#
# usage: scripts/build/prebuilt_rocksdb.sh DIRECTORY SOURCES_OF_LIBROCKSDB_SYS SOURCES_OF_LZ4_SYS
#
# The archive also gets the libraries that this build of RocksDB refers to, so that the programs need nothing of conda's
# when they run. Hearth compresses with LZ4 alone, so a compiled RocksDB reads the same data.
set -euo pipefail
library=$1 sources=$2 lz4=$3/liblz4/lib

fail() {
    echo "$*" >&2
    exit 1
}

# The C++ library is that of the GCC which has compiled this RocksDB.
packages=(rocksdb=11.8.1=h5280e37_1_default libstdcxx-devel_linux-64=14.4.0=ha5b54cb_107 zstd-static=1.5.7=hc11d045_6
    zlib=1.3.2=h25fd6f3_3)
checksums="8fede0587dfe3c34d9de2c511440970501919d27f2f97b1f19a3e169078fa39b  lib/librocksdb.a
dbbbf9936b4630a2f88c6bf3d30bd5a3aa3ef04cfce4b3b6c6adb4d2d8a1ce49  lib/gcc/x86_64-conda-linux-gnu/14.4.0/libstdc++.a
dd8a067296210879fedc2e1b3f686f011bd02a1bc5578c2c04c8090155783041  lib/libzstd.a
0cb6858b38f47c578f0aee7a320fbc694b140b3c0a28d38790b2e99975a6bace  lib/libz.a"

rm -rf "$library/packages"
trap 'rm -rf "$library/packages"' EXIT
"$(dirname "$0")/conda.sh" "$library/packages" --no-deps "${packages[@]}"
cd "$library/packages"
sha256sum --check --quiet <<< "$checksums" || fail "a library is missing or has the wrong checksum"

# conda-forge has no static Snappy. The crate has its sources, which lack one overload.
c++ -std=c++20 -O1 -fPIC -w -DNDEBUG -I "$sources" -x c++ -c -o snappy.o - << 'END' || fail "cannot compile Snappy"
#include "snappy/snappy.cc"
#include "snappy/snappy-sinksource.cc"
namespace snappy {
size_t Compress(Source* reader, Sink* writer) { return Compress(reader, writer, CompressionOptions{}); }
}
END
# The scripts of ar cannot name a file with a plus sign.
strip --strip-debug -o lib/libcxx.a lib/gcc/*/*/libstdc++.a
printf '%s\n' "create whole.a" "addlib lib/lib"{rocksdb,cxx,zstd,z}.a "addmod snappy.o" save end | ar -M

# It must link and run on this machine.
cc -o trial -I "$sources/rocksdb/include" -x c - -x none "$lz4"/lz4{,hc}.c whole.a -pthread -ldl -lm << 'END' || fail "it does not link"
#include <rocksdb/c.h>
int main(void) {
    char* error = 0;
    rocksdb_options_t* options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_t* database = rocksdb_open(options, "database", &error);
    if (database) rocksdb_close(database);
    return !database;
}
END
./trial || fail "it does not run on this machine"
sync whole.a
mv whole.a "$library/librocksdb.a"
