"""Hibernates and resumes guests. Hibernation saves a guest's memory to a volume and ends QEMU."""
