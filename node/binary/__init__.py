"""Redis's binary building blocks, which values in memory and RDB data share: listpacks, lengths, LZF and CRC-64."""
