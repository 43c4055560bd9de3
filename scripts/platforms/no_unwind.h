// zig's linker crashes on the unwind tables of assembly functions that have only a local label, as some of aws-lc's do.
// macos.sh has the compiler read this file first, so that assembly gets no such tables.
#ifdef __ASSEMBLER__
.cfi_sections
#endif
