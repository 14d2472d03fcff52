//! Black-box tests of resource files and their field tables.

mod authentication;
mod effective;
mod field_tables;
mod grants;
mod resource_files;
mod teams;
