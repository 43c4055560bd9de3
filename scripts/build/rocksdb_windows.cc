// RocksDB's files for Windows, as one unit of rocksdb.sh.
#include "rocksdb/port/win/env_default.cc"
#include "rocksdb/port/win/env_win.cc"
#include "rocksdb/port/win/io_win.cc"
#include "rocksdb/port/win/port_win.cc"
#include "rocksdb/port/win/win_logger.cc"
#include "rocksdb/port/win/win_thread.cc"

// This function frees RocksDB's data of a thread that ends. Unless Microsoft's compiler is used, RocksDB calls it only
// from DllMain, which a program does not have. Windows calls the functions in this section for each thread.
namespace rocksdb::wintlscleanup {
void NTAPI WinOnThreadExit(PVOID module, DWORD reason, PVOID reserved);
__attribute__((section(".CRT$XLB"), used)) extern const PIMAGE_TLS_CALLBACK on_thread_exit = WinOnThreadExit;
}
