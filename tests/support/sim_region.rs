//! The storage's view of the simulated disk: the working directory and its open files.

use std::cell::OnceCell;
use std::io;

use keva::node::raft::storage::{DiskSpace, Wake};
use keva::node::storage::{Directory, DiskChange, Helper, Inspection, Region, Unreadable, Writer, inspect};

use super::sim_disk::{HelperWork, NameChange, SimDisk, State};

/// What the system says of a sector that the disk cannot read.
const EIO: i32 = 5;

/// The working directory.
#[derive(Clone, Debug)]
pub struct SimDirectory(SimDisk);

/// The writing end of a file.
#[derive(Debug)]
pub struct SimFile {
    disk: SimDisk,
    id: u64,
}

/// The helper that carries out changes when the simulation says so.
struct SimHelper(SimDisk, usize);

/// An open file.
#[derive(Debug)]
pub struct SimRegion {
    disk: SimDisk,
    id: u64,
    /// The file as this process sees it. A file is open once at a time, so only disk faults change it otherwise.
    bytes: Vec<u8>,
    /// `State::rots` when these were the file's bytes.
    seen: u64,
    /// The file after it has changed by itself.
    rotten: OnceCell<Vec<u8>>,
    sealed: bool,
}

impl SimDirectory {
    pub(super) fn on(disk: SimDisk) -> SimDirectory {
        SimDirectory(disk)
    }

    fn change<T>(&mut self, action: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.0.state_mut();
        let (carry_out, result) = state.operation();
        let value = if carry_out { Some(action(&mut state)?) } else { None };
        result.map(|()| value.expect("success means carried out"))
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, name.to_string())
}

impl Directory for SimDirectory {
    type Region = SimRegion;
    type Writer = SimFile;

    fn path(&self, name: &str) -> String {
        format!("/sim/{name}")
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.names())
    }

    fn space(&self) -> Option<DiskSpace> {
        let faults = &self.0.state().faults;
        if !faults.reports_space {
            return None;
        }
        let free_bytes = faults.free_bytes? as u64;
        let used_bytes: usize = self.0.names().iter().map(|name| self.0.len_of(name)).sum();
        Some(DiskSpace { bytes: used_bytes as u64 + free_bytes, free_bytes })
    }

    fn create(&mut self, name: &str, size: usize) -> io::Result<SimRegion> {
        let id = self.change(|state| {
            state.free(name);
            if let Some(free) = &mut state.faults.free_bytes {
                let Some(left) = free.checked_sub(size) else {
                    if state.names.remove(name).is_some() {
                        state.unsynced_names.push(NameChange::Remove(name.into()));
                    }
                    return Err(io::ErrorKind::StorageFull.into());
                };
                *free = left;
            }
            let id = state.add_file(size);
            state.names.insert(name.into(), id);
            state.unsynced_names.push(NameChange::Create(name.into(), id));
            Ok(id)
        })?;
        Ok(SimRegion::new(&self.0, id, vec![0; size]))
    }

    fn open(&mut self, name: &str) -> io::Result<SimRegion> {
        let region = self.open_unread(name)?;
        let unreadable = self.0.state().files[&region.id].unreadable;
        match unreadable {
            Some(offset) => Err(Unreadable::at(offset, io::Error::from_raw_os_error(EIO))),
            None => Ok(region),
        }
    }

    fn open_unread(&mut self, name: &str) -> io::Result<SimRegion> {
        let (id, bytes) = {
            let state = self.0.state();
            let id = *state.names.get(name).ok_or_else(|| not_found(name))?;
            (id, state.files[&id].cached.clone())
        };
        Ok(SimRegion::new(&self.0, id, bytes))
    }

    fn lacks(&self, name: &str) -> bool {
        !self.0.state().names.contains_key(name)
    }

    fn create_scratch(&mut self, size: usize) -> io::Result<SimRegion> {
        let id = self.0.state_mut().add_file(size);
        Ok(SimRegion::new(&self.0, id, vec![0; size]))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.change(|state| {
            let id = state.names.remove(from).ok_or_else(|| not_found(from))?;
            if to.starts_with("snap-")
                && let Some(later) = state.faults.crash_behind_snapshot.take()
            {
                state.faults.crash_at = Some(state.operations + later);
            }
            state.reuses += u64::from(from.starts_with("seg-") && to.ends_with(".tmp"));
            state.free(to);
            state.names.insert(to.into(), id);
            state.unsynced_names.push(NameChange::Rename(from.into(), to.into(), id));
            Ok(())
        })
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.change(|state| {
            state.free(name);
            if state.names.remove(name).is_none() && !state.has_deletions {
                return Err(not_found(name));
            }
            state.unsynced_names.push(NameChange::Remove(name.into()));
            Ok(())
        })
    }

    /// Durable at once, which a real disk does not guarantee.
    fn resize(&mut self, name: &str, size: usize) -> io::Result<()> {
        self.change(|state| {
            let id = *state.names.get(name).ok_or_else(|| not_found(name))?;
            let file = state.files.get_mut(&id).expect("a name has a file");
            assert_eq!(file.handles, 0, "{name} is resized while it is open");
            if let Some(free) = &mut state.faults.free_bytes {
                *free = (*free + file.cached.len()).checked_sub(size).ok_or(io::ErrorKind::StorageFull)?;
            }
            file.resize(size);
            state.opens += 1;
            Ok(())
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        self.change(|state| {
            if state.sync_fails() {
                state.unsynced_names.clear();
                return Err(io::Error::other("the disk does not answer"));
            }
            state.unsynced_names.clear();
            state.durable_names = state.names.clone();
            let State { files, names, .. } = state;
            files.retain(|id, file| file.handles > 0 || names.values().any(|named| named == id));
            Ok(())
        })
    }

    fn writer(region: &SimRegion) -> SimFile {
        SimFile::new(region)
    }

    fn show(region: &mut SimRegion, offset: usize, bytes: &[u8]) {
        if let Some(rotten) = region.rotten.take() {
            region.bytes = rotten;
            region.seen = region.disk.state().rots;
        }
        region.bytes[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    fn helper(&self, _wake: Wake) -> io::Result<Box<dyn Helper<SimDirectory>>> {
        let helpers = &mut self.0.work_mut().helpers;
        helpers.push(HelperWork::default());
        Ok(Box::new(SimHelper(self.0.clone(), helpers.len() - 1)))
    }

    fn is_replaced(&self, _name: &str, _file: &Self::Writer) -> bool {
        false
    }

    fn is_path_replaced(&self) -> bool {
        false
    }
}

impl SimRegion {
    fn new(disk: &SimDisk, id: u64, bytes: Vec<u8>) -> SimRegion {
        let mut state = disk.state_mut();
        state.descriptors += 1;
        state.opens += 1;
        state.descriptors_most = state.descriptors_most.max(state.descriptors);
        let seen = state.rots;
        state.files.get_mut(&id).expect("an open file is kept").handles += 1;
        SimRegion { disk: disk.clone(), id, bytes, seen, rotten: OnceCell::new(), sealed: false }
    }

    /// The file's bytes, with what has happened to them by itself.
    fn current(&self) -> &[u8] {
        if let Some(rotten) = self.rotten.get() {
            return rotten;
        }
        let state = self.disk.state();
        match state.files.get(&self.id) {
            Some(file) if state.rots > self.seen && file.rotted > self.seen => {
                self.rotten.get_or_init(|| file.cached.clone())
            }
            _ => &self.bytes,
        }
    }

    /// Gives the descriptor back.
    fn release(&mut self) {
        if !std::mem::replace(&mut self.sealed, true) {
            self.disk.state_mut().descriptors -= 1;
        }
    }
}

impl SimFile {
    fn new(region: &SimRegion) -> SimFile {
        assert!(!region.sealed, "a write after the segment was sealed");
        region.disk.state_mut().files.get_mut(&region.id).expect("an open file is kept").handles += 1;
        SimFile { disk: region.disk.without_work(), id: region.id }
    }

    fn with_file(&self, action: impl FnOnce(&mut State, u64) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.disk.state_mut();
        let (carry_out, result) = state.operation();
        if carry_out {
            action(&mut state, self.id)?;
        }
        result
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Some(file) = self.disk.state_mut().files.get_mut(&self.id) {
            file.handles -= 1;
        }
    }
}

impl Writer for SimFile {
    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.with_file(|state, id| {
            state.bytes_written += bytes.len() as u64;
            state.files.get_mut(&id).expect("an open file is kept").write(offset, bytes);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.with_file(|state, id| {
            let fails = state.sync_fails();
            let file = state.files.get_mut(&id).expect("an open file is kept");
            if fails {
                // The kernel marks the pages clean: no later sync writes them.
                file.unsynced.clear();
                return Err(io::Error::other("the disk does not answer"));
            }
            file.sync();
            Ok(())
        })
    }

    fn check(&self, offset: usize, len: usize, crc: u32) -> io::Result<bool> {
        let mut state = self.disk.state_mut();
        let file = state.files.get_mut(&self.id).expect("an open file is kept");
        file.is_written_back = true;
        let is_inside = |position: &usize| (offset..offset + len).contains(position);
        let mut bytes = file.cached[offset..offset + len].to_vec();
        if let Some(position) = file.bad.filter(is_inside) {
            bytes[position - offset] ^= 1;
        }
        Ok(file.unreadable.filter(is_inside).is_none() && crc32c::crc32c(&bytes) == crc)
    }

    /// At once: otherwise most crashes would be in the middle of this.
    fn fill(&self, size: usize) -> io::Result<()> {
        self.write_at(0, &vec![0; size])
    }
}

impl Helper<SimDirectory> for SimHelper {
    fn begin(&mut self, batch: Vec<DiskChange<SimDirectory>>) {
        let mut work = self.0.work_mut();
        work.number += 1;
        let number = work.number;
        let helper = &mut work.helpers[self.1];
        assert!(helper.batch.is_none() && helper.result.is_none(), "one batch at a time");
        (helper.number, helper.batch) = (number, Some(batch));
    }

    fn poll(&mut self) -> Option<io::Result<bool>> {
        self.0.work_mut().helpers[self.1].result.take()
    }

    fn wait(&mut self) -> io::Result<bool> {
        self.0.work_mut().waits += 1;
        let number = self.0.work_mut().helpers[self.1].number;
        self.0.work(number);
        self.poll().expect("it was carried out")
    }

    fn inspect(
        &mut self,
        directory: &SimDirectory,
        inspection: Inspection<<SimDirectory as Directory>::Writer>,
    ) {
        inspect(directory, inspection);
    }
}

impl Region for SimRegion {
    fn size(&self) -> usize {
        self.bytes.len()
    }

    fn read(&self, offset: usize, len: usize) -> &[u8] {
        &self.current()[offset..offset + len]
    }

    fn seal(&mut self) {
        {
            let state = self.disk.state();
            let file = &state.files[&self.id];
            assert!(file.unsynced.is_empty() || state.dead, "a sealed segment is wholly durable");
        }
        self.release();
    }
}

impl Drop for SimRegion {
    fn drop(&mut self) {
        self.release();
        if let Some(file) = self.disk.state_mut().files.get_mut(&self.id) {
            file.handles -= 1;
        }
    }
}
