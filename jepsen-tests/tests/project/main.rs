//! Both programs together, as the documents describe them; the Python package; the scripts.

mod doctor;
mod guide;
mod house;
mod python_package;
mod recovery_guide;
mod scripts;
